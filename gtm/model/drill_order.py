# SPDX-License-Identifier: Apache-2.0
"""The records by which a drill asks an agent to inject a fault, and the agent reports the result."""

import msgspec

from gtm.model.ids import DrillId, ErrorText, OneBasedIndex, Sentence, SpiffeIdText, UnixTime

PURPOSE = "drill order"
"""The purpose string included in the signature of an order."""
ORDER_LIFETIME_S = 30.0
"""An order expires unless it is signed again within this time. This is also the tolerated clock skew."""

FaultOrderId = str
"""The ID of a fault order."""


class FaultOrder(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """One fault of one drill, signed by a manager and stored at `drills/_orders/<cluster>/<drill>-<number>`.

    `fault` comes from the scenario's method, and `number` is its 1-based position there. The order is valid
    from `signed_s` to `until_s` (Unix times). A running drill keeps renewing the signature.
    """

    drill: DrillId
    """The ID of the drill."""
    number: OneBasedIndex
    cluster: str
    fault: dict[str, object]
    signed_s: UnixTime
    until_s: UnixTime
    callers: tuple[SpiffeIdText, ...] = ()
    """For a cut link, the SPIFFE IDs at the other end, which the cluster's gateways reject."""

    @property
    def id(self) -> str:
        """The order's unique name within its cluster."""
        return f"{self.drill}-{self.number}"


class FaultOrderResult(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The result of one order: `done` describes the injected fault, `refused` gives the reason for rejection.

    An order that has `ended` never runs again. `until_s` is the agent's Unix time at which the order would
    have expired anyway.
    """

    done: Sentence = ""
    """A description of the injected fault."""
    refused: ErrorText = ""
    ended: bool = False
    until_s: UnixTime = 0.0


class DrillReport(msgspec.Struct, frozen=True, kw_only=True):
    """`clusters/<c>/drills`: the faults that the agent allows, and the result of each order."""

    allow: tuple[str, ...] = ()
    answers: dict[FaultOrderId, FaultOrderResult] = {}
    """The result of each fault order, by the order's ID."""
