# SPDX-License-Identifier: Apache-2.0
"""What the API needs from the peers of a `gtm up` node. `gtm.standalone.peers` implements it."""

from typing import Protocol, runtime_checkable


class Peers(Protocol):
    pass


@runtime_checkable
class _MayHavePeers(Protocol):
    def peers(self) -> Peers | None: ...


def peers_of(manager: object) -> Peers | None:
    """Return None in a fleet, and for a node that lists no peers."""
    return manager.peers() if isinstance(manager, _MayHavePeers) else None
