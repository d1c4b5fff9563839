# SPDX-License-Identifier: Apache-2.0
"""Validates drill orders. Only a manager's signature is trusted, because etcd does not prove authorship."""

from collections.abc import Collection
from datetime import UTC, datetime
from typing import Annotated

import msgspec
import pydantic

from gtm.identity.signed_text import SignedText, verify_signed_text
from gtm.identity.spiffe_id import MANAGER, allow_kinds
from gtm.identity.trust_bundle import Bundle
from gtm.model.document.drill_plan import CutFault, DrillFault, agent_fault_name
from gtm.model.drill_order import ORDER_LIFETIME_S, PURPOSE, FaultOrder
from gtm.model.errors import GtmError


class OrderRejected(GtmError):
    """The agent rejects a drill order."""


_FAULT: pydantic.TypeAdapter[DrillFault] = pydantic.TypeAdapter(
    Annotated[DrillFault, pydantic.Field(discriminator="fault")]
)


def read_order(signed_order: bytes, bundle: Bundle, now_s: float) -> FaultOrder:
    """Return the order if it is current and signed by this control plane's manager. Raises OrderRejected."""
    now = datetime.fromtimestamp(now_s, UTC)
    try:
        signed = msgspec.json.decode(signed_order, type=SignedText)
        signer = verify_signed_text(signed, PURPOSE, bundle, now)
        order = msgspec.json.decode(signed.text, type=FaultOrder)
    except (GtmError, msgspec.MsgspecError, ValueError) as error:
        raise OrderRejected(str(error)) from error
    if not allow_kinds(bundle.trust_domain, MANAGER)(signer):
        raise OrderRejected(f"{signer} is not a manager")
    if (
        not now_s - ORDER_LIFETIME_S <= order.signed_s <= now_s + ORDER_LIFETIME_S
        or not now_s < order.until_s
    ):
        age_s = now_s - order.signed_s
        raise OrderRejected(f"the order was signed {age_s:.0f} s ago; is a clock wrong? Run NTP")
    return order


def read_fault(order: FaultOrder, cluster: str, allowed_fault_kinds: Collection[str]) -> DrillFault:
    """Return the order's fault. Raises OrderRejected if it is for another cluster or is not allowed."""
    try:
        fault = _FAULT.validate_python(order.fault)
    except pydantic.ValidationError as error:
        raise OrderRejected(f"the order's fault can't be read: {error.errors()[0]['msg']}") from error
    # Both ends cut a link, and the fault names at most one of them.
    is_ours = isinstance(fault, CutFault) or getattr(fault, "cluster", None) == cluster
    if order.cluster != cluster or not is_ours:
        raise OrderRejected(f"the order is for {order.cluster}")
    name = agent_fault_name(fault)
    if name is None:
        raise OrderRejected(f"{fault.fault}: agents cannot inject this fault")
    if name not in allowed_fault_kinds:
        raise OrderRejected(f"{name} isn't allowed here; add it to drills.allow in agent.yaml")
    return fault
