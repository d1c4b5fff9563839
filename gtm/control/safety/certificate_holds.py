# SPDX-License-Identifier: Apache-2.0
"""Holds a change that sends a host's HTTPS clients to a site that lacks its certificate. Pure."""

from collections.abc import Iterator

from gtm.control.safety.comparison import Comparison
from gtm.control.safety.server_holds import plans_without_lost_servers
from gtm.model.hold import Hold, HoldKind
from gtm.routing.simulation.certificates import ServiceInPlan, move_without_certificate

_FIX = "first get the certificate there; `gtm status` shows why it is missing"


def certificate_holds(comparison: Comparison) -> Iterator[Hold]:
    """Yield a hold for the first such host of each service, even if another service had the host."""
    if not comparison.world.certificates:
        return
    before, after = comparison.planned.before, comparison.planned.after
    old_by_host = {
        host: ServiceInPlan(before.world, name, plan)
        for name, plan in before.plan.services.items()
        for host in plan.hosts
    }
    plans = {**after.plan.services, **dict(plans_without_lost_servers(comparison))}
    for name, plan in plans.items():
        if not any(cluster.healthy for cluster in plan.clusters.values()):
            continue  # Other checks hold the loss of the last healthy site.
        new = ServiceInPlan(after.world, name, plan)
        for host in filter(old_by_host.__contains__, plan.hosts):
            if move := move_without_certificate(old_by_host[host], new, host):
                yield Hold(kind=HoldKind.OUTAGE, subject=name, message=f"{name}: {move}", fix=_FIX)
                break
