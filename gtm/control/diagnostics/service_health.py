# SPDX-License-Identifier: Apache-2.0
"""Presents the incidents of services as the problems and fixes that `gtm doctor` lists. Pure."""

from collections.abc import Iterable, Iterator

from gtm.incidents.leader import leader_incidents
from gtm.incidents.request_failures import client_error_incidents, impairment_incidents
from gtm.incidents.services import down_incidents, fail_open_clusters, is_passive, min_validity_incidents
from gtm.incidents.single_active import single_active_incidents
from gtm.model.incident import Incident
from gtm.model.plan import RoutingPlan
from gtm.model.problem import Problem
from gtm.model.world import World

_MAX_LISTED = 10


def services_failing_open(plan: RoutingPlan) -> dict[str, list[str]]:
    """Return the services that have no healthy cluster, and the unhealthy clusters that get their traffic."""
    services = sorted(plan.services.items())
    return {name: clusters for name, service in services if (clusters := fail_open_clusters(service))}


def all_down_problems(plan: RoutingPlan) -> list[Problem]:
    """Return the problem and its fix for services that have no cluster in rotation and do not fail open."""
    return _problems(_down_incidents(plan, fails_open=False), "services are down")


def fail_open_problems(plan: RoutingPlan) -> Iterator[Problem]:
    """Yield the problem and its fix for services that fail open."""
    incidents = [*_down_incidents(plan, fails_open=True), *min_validity_incidents(plan)]
    yield from _problems(incidents, "services fail open")


def impairment_problems(plan: RoutingPlan) -> Iterator[Problem]:
    """Yield the problem and its fix for clusters that have a gray failure."""
    yield from _problems(impairment_incidents(World(), plan), "clusters are impaired")


def client_error_problems(world: World) -> list[Problem]:
    """Return the problem and its fix for clusters that answer far more 4xx than the others."""
    return _problems(client_error_incidents(world), "clusters answer 4xx for a service")


def single_active_problems(world: World, plan: RoutingPlan, *, etcd_connected: bool) -> list[Problem]:
    incidents = [
        *single_active_incidents(world, plan, is_etcd_connected=etcd_connected),
        *leader_incidents(world, plan),
    ]
    return _problems(incidents, "single-active services have problems")


def unhealthy_target_problems(plan: RoutingPlan) -> list[Problem]:
    problems = []
    for name, service in plan.services.items():
        descriptions = [
            f"{counts.total - counts.healthy} of {counts.total} in {cluster}"
            for cluster, counts in sorted(service.clusters.items())
            if counts.has_targets and counts.healthy < counts.total and not is_passive(service, cluster)
        ]
        if descriptions:
            problems.append(
                Problem(
                    f"{name} has unhealthy targets: {', '.join(descriptions)}",
                    f"run `gtm explain {name}` to see why",
                )
            )
    return _first_problems(problems, "services have unhealthy targets")


def _down_incidents(plan: RoutingPlan, *, fails_open: bool) -> list[Incident]:
    failing_open = services_failing_open(plan)
    return [
        incident
        for incident in down_incidents(World(), plan)
        if (incident.services[0] in failing_open) == fails_open
    ]


def _problems(incidents: Iterable[Incident], overflow_label: str) -> list[Problem]:
    problems = [
        Problem(incident.summary, incident.next_step[0].lower() + incident.next_step[1:].rstrip("."))
        for incident in incidents
    ]
    return _first_problems(problems, overflow_label)


def _first_problems(problems: list[Problem], overflow_label: str) -> list[Problem]:
    rest = len(problems) - _MAX_LISTED
    listed = sorted(problems)[:_MAX_LISTED]
    if rest > 0:
        listed.append(Problem(f"{rest} more {overflow_label}", "see `gtm services`"))
    return listed
