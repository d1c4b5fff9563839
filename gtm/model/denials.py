# SPDX-License-Identifier: Apache-2.0
"""Names the ways in which a gateway itself ends a call. An endpoint's response is never among them."""

from enum import StrEnum


class Denial(StrEnum):
    POLICY = "policy"
    """An AuthorizationPolicy denied a request."""
    FORBIDDEN = "forbidden"
    """A route responded with 403."""
    NOT_FOUND = "not-found"
    """A route responded with 404."""
    ABORTED = "aborted"
    """A route responded with another error, or injected a fault."""
    NO_ROUTE = "no-route"
    """No route of a known host matched."""
    CLOSED = "closed"
    """A TCP or TLS connection had no destination that admits its caller."""
    UNREACHABLE = "unreachable"
    """The destination had no endpoint, or accepted no connection."""
