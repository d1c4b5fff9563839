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


NodeState = Literal["self", "synced", "settling", "differs", "connecting", "silent"]


class NodeDifference(msgspec.Struct, frozen=True, kw_only=True):
    """One lasting difference between a peer and the responding node."""

    kind: Literal["resources", "overrides", "keys", "rollover"]
    """What differs. `rollover` means that the keys still validate, but one node lacks a signing key."""
    text: str
    """The difference, such as `lacks the drain of eu`."""


class NodeStatus(msgspec.Struct, frozen=True, kw_only=True):
    """A `gtm up` node, as the responding node sees it."""

    name: str
    """Its `name` setting, or else its DNS address or host name."""
    address: str = ""
    """Its entry in `peers.nodes`. Empty for the responding node."""
    dns: tuple[str, ...] = ()
    """The `host:port` of each DNS listener. Empty until it has responded."""
    state: NodeState
    """`settling` becomes `differs`, and `connecting` becomes `silent`, if the condition lasts."""
    error: str = ""
    """Why the latest request to it failed."""
    differences: tuple[NodeDifference, ...] = ()
    """The lasting differences."""
    open_incidents: int | None = None
    """How many incidents a peer has. Null for the responding node, and while the peer does not respond."""
    notable_incidents: tuple[str, ...] = ()
    """The IDs of a peer's incidents that are critical, or that the responding node does not have."""


DisagreementCause = Literal["failback", "checks", "failed-address", "unknown"]


class Disagreement(msgspec.Struct, frozen=True, kw_only=True):
    """A lasting conflict between another name server's answer for a service and this node's."""

    server: str
    """The other server's address."""
    service: str
    """The service, as `namespace/name`."""
    cause: DisagreementCause
    """Whether one node waits for a failback to `subject`, or sees it fail its checks.

    `failed-address` means that the other server answers with an address that fails this node's checks.
    """
    subject: str
    """The site that only one of the two answers with, or an address if the rest of its site is healthy."""
    site: str
    """The site of `subject`."""
    own: tuple[str, ...]
    """The sites that this node answers with."""
    theirs: tuple[str, ...]
    """The sites that the other server answers with."""
    is_peer: bool = True
    """Whether this node's commands are sent to the other server."""
    is_reporting: bool = True
    """Whether it described its answers over the peers' link. Otherwise they come from DNS queries."""
