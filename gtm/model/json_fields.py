# SPDX-License-Identifier: Apache-2.0
"""Annotations for the fields of the API's JSON."""

from msgspec import Meta


def absent_means(default: object) -> Meta:
    """Annotate a field that a response omits by leaving it `UNSET`. OpenAPI shows `default` for it."""
    return Meta(extra_json_schema={"default": default})
