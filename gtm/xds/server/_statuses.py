# SPDX-License-Identifier: Apache-2.0
"""Reads the status of a rejected attempt from the tags of its counter. Pure."""

from collections.abc import Mapping

from gtm.xds.resources import names

_GRPC_CLIENT_STATUSES = {
    "1": 499,
    "3": 400,
    "5": 404,
    "6": 409,
    "7": 403,
    "8": 429,
    "9": 400,
    "10": 409,
    "11": 400,
    "16": 401,
}
"""The HTTP mapping of google/rpc/code.proto."""


def failure_status(stat_tags: Mapping[str, str]) -> int | None:
    """Return the HTTP status from 400 to 599, or the equivalent of a gRPC code that blames the caller."""
    status = stat_tags.get(names.STATUS_TAG, "")
    if status.isdecimal() and 400 <= int(status) < 600:
        return int(status)
    return _GRPC_CLIENT_STATUSES.get(stat_tags.get(names.GRPC_STATUS_TAG, ""))
