# SPDX-License-Identifier: Apache-2.0
"""Decides which clusters and services can have callers. The others get no `cluster:<name>` route."""

from collections.abc import Collection

from gtm.model.document import GlobalServiceSpec
from gtm.model.report import ServiceReport
from gtm.model.world import World


def clusters_without_callers(world: World) -> frozenset[str]:
    """Return the clusters whose agents report that they have external load balancers at most.

    A cluster without a profile may still have gateways. So may one whose profile lists none: a gateway that
    has no address, such as an egress-only one, has only a status. Both records outlast an outage.
    """
    return frozenset(
        name
        for name, profile in world.profiles.items()
        if not world.gateways.get(name) and all(gateway.is_foreign for gateway in profile.gateways)
    )


def is_client_only(spec: GlobalServiceSpec, reports: Collection[ServiceReport]) -> bool:
    """Return whether a service has only targets, Ingresses and routes, to which gateways forward nothing."""
    if spec.targets and not (spec.ports and reports):
        return True
    return bool(reports) and all(
        report.exposure and not report.export and not report.served.ingress for report in reports
    )
