# SPDX-License-Identifier: Apache-2.0
"""What a `gtm up` node has learned from its zones' other name servers. It is never stored."""

from typing import Literal

import msgspec


class NameServerCheck(msgspec.Struct, frozen=True, kw_only=True):
    """Whether another name server still answers with a site or address that this node has drained."""

    server: str
    """The server's name and address."""
    drained: str
    """The drained cluster, address or host name."""
    service: str
    """The service, as `namespace/name`."""
    state: Literal["answers", "gone", "unknown", "unverifiable"]
    """`unknown` means that the server failed, and `unverifiable` that the setup prevents a check."""
    problem: str = ""
    """What was observed, unless the state is `gone`."""
    next_step: str = ""
    """What to do on that server."""
    ttl_s: int = 0
    """The longest TTL in the server's answers."""
