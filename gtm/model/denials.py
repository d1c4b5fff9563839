# SPDX-License-Identifier: Apache-2.0
"""Names the ways in which a gateway denies a call. Only `SKIPPED_RULE` involves an endpoint's response."""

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
    SKIPPED_RULE = "skipped-rule"
    """An external client skipped a rule, and a later route's endpoint responded with 404."""
    CLOSED = "closed"
    """A TCP or TLS connection had no destination that admits its caller."""
    NOT_OPEN = "not-open"
    """The ingress listener denied a `partner` or a `plaintext` caller, because the port is not open to it."""
    UNREACHABLE = "unreachable"
    """The destination had no endpoint, or accepted no connection."""

    def at(self, listener: str) -> str:
        """Return the name under which an agent reports this denial. `listener` is empty if it is unknown."""
        return f"{self}@{listener}" if listener else str(self)
