# SPDX-License-Identifier: Apache-2.0
"""The fault with which a DrillPlan rehearses a RecoveryPlan."""

from typing import Literal

from pydantic import Field

from gtm.model.document_base import Label, Part
from gtm.model.syntax.quantity import Duration


class RecoveryFault(Part):
    """Run a RecoveryPlan to its standby, and back when the drill ends. The plan must be ready."""

    type: Literal["gtm"] = "gtm"
    fault: Literal["recovery"]
    plan: str = Field(pattern=r"^[a-z0-9-]+/[a-z0-9.-]+$")
    """The RecoveryPlan (`namespace/name`)."""
    cluster: Label | None = None
    """Run only if this cluster is active. By default, the drill starts from either cluster."""
    to: Label | None = None
    """Run only if this cluster is the standby."""
    ready_within: Duration = Field(default=600.0, ge=1, le=86_400)
    """How long to wait for the plan to be ready again, before the return and after it."""
