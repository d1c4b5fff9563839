# SPDX-License-Identifier: Apache-2.0
"""Compares the versions that gtm's processes and charts report. Pure."""

import re

MINIMUM_VERSION = "0.9.0"
"""The oldest release whose processes may run beside this one."""


def release_of(version: str) -> tuple[int, ...]:
    """Return the major and minor number. A development build counts as its release, and other text as 0.0."""
    match = re.match(r"(\d{1,9})\.(\d{1,9})", version)
    return tuple(map(int, match.groups())) if match else (0, 0)


def is_too_old(version: str) -> bool:
    """Every release reports its version, so an empty one means that nothing has reported."""
    return bool(version) and release_of(version) < release_of(MINIMUM_VERSION)
