# SPDX-License-Identifier: Apache-2.0
"""An example of each stored record of recovery plans."""

from gtm.model.hook import HookInventory, InstalledHook
from gtm.model.readiness import CheckEvidence, CheckOrder, ReadinessRecord
from gtm.model.recovery_run import DataLoss, RecoveryRun, RecoveryStep, Rehearsal
from tests.support.recovery_simulator import recovery_plan


def recovery_records():
    run = RecoveryRun(
        id="1",
        plan="shop/shop",
        source="eu",
        target="us",
        steps=(RecoveryStep(action="promote", cluster="us", services=("shop/db",), hook="promote"),),
        fenced=("eu",),
        losses=(DataLoss(service="shop/db", until_last_contact_s=1.0, until_now_s=20.0),),
        last_rehearsal=Rehearsal(date=5.0, target="eu", outage_s=2.0),
    )
    order = CheckOrder(id="ready-1-0", cluster="us", basis="c3", ordered_at=2.0, wall_clocks={"us": 9.0})
    evidence = CheckEvidence(order=order, passed=False, problem="code 1", data_age_s=40.0)
    return {
        "config/recoveryplan/shop/shop": recovery_plan(),
        "recoveries/shop/shop": run,
        "readiness/shop/shop": ReadinessRecord(unready_since=3.0, protected_after_run="1"),
        "readiness/shop/checked": ReadinessRecord(pending={"db": order}, evidence={"db": evidence}),
        "clusters/us/hooks": HookInventory(
            hooks=(InstalledHook(namespace="shop", name="promote", role="promote"),)
        ),
    }
