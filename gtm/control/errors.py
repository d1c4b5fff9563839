# SPDX-License-Identifier: Apache-2.0
"""The error for a name that does not exist, and the safe way to repeat client input in an error message."""

from gtm.model.errors import ConfigError


class NotFound(ConfigError):
    """The request names something that does not exist."""


def sanitize_input(text: str) -> str:
    """Truncate client input and replace its control characters, so that it is safe to print."""
    return "".join(character if character.isprintable() else "?" for character in text[:100])
