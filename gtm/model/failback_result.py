# SPDX-License-Identifier: Apache-2.0
"""The response to an operator's failback, which the API publishes and `gtm failback` decodes."""

import msgspec

from gtm.model.forwarded_changes import PeerOutcome
from gtm.model.ids import ClusterName, ServiceName


class FailbackResult(msgspec.Struct):
    """The outcome of a failback."""

    returning: dict[ServiceName, list[ClusterName]]
    """The clusters whose wait ends, by service."""
    refused: list[str]
    """Why a named service cannot fail back. A dry run also lists the failed safety checks."""
    notes: list[str]
    """The services that do not wait, and what keeps other traffic from returning."""
    peers: list[PeerOutcome] | msgspec.UnsetType = msgspec.UNSET
    """What each peer did. Only a `gtm up` node with peers has this field."""
