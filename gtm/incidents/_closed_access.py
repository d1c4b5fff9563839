# SPDX-License-Identifier: Apache-2.0
"""The incident of callers that a safe default denies.

It needs a resource whose closure nobody has accepted, and gateways that keep ending that resource's calls in
the way that the default does. An outage that already has an incident joins that one.
A default can close access long after the last change, so that change is not blamed for the denied calls.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import lru_cache
from typing import NamedTuple

from msgspec.structs import replace

from gtm.incidents._change_references import (
    ChangeReference,
    annotate,
    is_partly_explained,
    references_in_remedy,
    references_of,
    references_to,
)
from gtm.incidents._recent_changes import changes_before
from gtm.incidents.facts import LocalProcessHealth
from gtm.incidents.wording import abbreviate_names, as_sentence
from gtm.model.denials import Denial
from gtm.model.document import GlobalService
from gtm.model.ids import ClusterName, ServiceKey, ServiceName
from gtm.model.incident import Incident, IncidentSeverity
from gtm.model.plan import RoutingPlan, Source, SourceKind
from gtm.model.public_https import ListenersWithoutHttps, listeners_without_https
from gtm.model.reason import Reason
from gtm.model.recent_changes import RecentChange
from gtm.model.world import World
from gtm.policy.analysis.resources_key import ResourcesKey, resources_key
from gtm.policy.closed_access.private_ranges import find_denying_clusters
from gtm.policy.closed_access.record import INCIDENT_KIND, ClosedAccess
from gtm.policy.closed_access.report import (
    describe_fix,
    has_local_callers,
    unaccepted,
    unaccepted_closed_access,
)
from gtm.policy.translate.document_set import GatewayUse, build_document_set
from gtm.policy.translate.endpoint_groups import with_gateway_use
from gtm.routing.calls import failing_callers
from gtm.store import keys

_BY_POLICY, _LOST_ROUTE = (Denial.POLICY, Denial.CLOSED), (Denial.NO_ROUTE, Denial.NOT_FOUND)
DENIALS_BY_CAUSE: Mapping[str, Sequence[Denial]] = {
    "private-port": (Denial.NOT_FOUND,),
    "private-route": (*_LOST_ROUTE, Denial.SKIPPED_RULE),
    "plaintext-ingress": (Denial.NOT_OPEN,),
    "partner-port": (Denial.NOT_OPEN,),
    "gateway-selector": _LOST_ROUTE,
    "missing-gateway": _LOST_ROUTE,
    "gateway-restriction": (Denial.FORBIDDEN, Denial.CLOSED),
    "https-only": (Denial.FORBIDDEN,),
    "source-match": (Denial.FORBIDDEN, Denial.NOT_FOUND, Denial.ABORTED),
    "caller-identity": _BY_POLICY,
    "caller-address": _BY_POLICY,
    "caller-gateway": _BY_POLICY,
    "client-gateway": _BY_POLICY,
    "gateway-claims": (Denial.POLICY,),
    "service-claims": (Denial.POLICY,),
    "gateway-connections": (Denial.CLOSED,),
    "endpoint-labels": _BY_POLICY,
    "canary-policies": _BY_POLICY,
    "mixed-endpoints": _BY_POLICY,
    "unmet-tls": (Denial.UNREACHABLE,),
    "wildcard-tls": (Denial.UNREACHABLE,),
    "residency": (Denial.UNREACHABLE,),
}
"""How gateways end the calls of each cause. They deny no call of a service for the other causes."""
_OF_LOCAL_CALLERS = frozenset({"caller-identity", "caller-address", "caller-gateway"})
_OF_CLIENTS = frozenset(
    {"private-port", "private-route", "client-gateway", "gateway-claims", "service-claims", "https-only"}
)
"""The denials of the other listener say nothing about these causes. They are often intended."""
_OUTSIDE_CALLERS = {"plaintext-ingress": "plaintext", "partner-port": "partner"}
_STATUSES = {
    Denial.POLICY: 403,
    Denial.FORBIDDEN: 403,
    Denial.NOT_FOUND: 404,
    Denial.NO_ROUTE: 404,
    Denial.SKIPPED_RULE: 404,
}
_UNREACHABLE_STATUS = 503
_KINDS_OF_OUTAGES = {
    Denial.CLOSED: ("port-closed",),
    Denial.UNREACHABLE: ("service-errors", "service-down", "cluster-lost", "cluster-out"),
}
_MAX_ADVICE_LENGTH = 1000
_REACTION = "gtm keeps this access closed, and moves no traffic because of it."


class _Evidence(NamedTuple):
    denial: Denial
    service: ServiceName
    cluster: ClusterName


def with_closed_access(
    incidents: Iterable[Incident], world: World, plan: RoutingPlan, facts: LocalProcessHealth
) -> list[Incident]:
    result = {incident.id: incident for incident in incidents}
    statuses = {(name, each.status) for name, by in failing_callers(world).items() for each in by.values()}
    causes = defaultdict[str, list[tuple[ClosedAccess, _Evidence]]](list)
    for closed, evidence in _denied(world, plan):
        warning = result.get(f"resource-warning/{closed.resource.key}")
        if closed.cause == "residency" and warning and warning.clusters:
            del result[warning.id]  # It says that the policy leaves these callers no cluster.
        rest = []
        for each in evidence:
            if known := next((one for one in result.values() if _reports(one, each, statuses)), None):
                causes[known.id].append((closed, each))
            else:
                rest.append(each)
        if rest and closed.incident_id not in result:
            services = sorted({each.service for each in rest})
            result[closed.incident_id] = _incident(closed, services, {each.cluster for each in rest})
    for known in [result[each] for each in causes if each in result]:
        closures = [closed for closed, _ in causes[known.id]]
        if known.kind == "service-errors":
            unexplained = _unexplained_services(known, [each for _, each in causes[known.id]], statuses)
            result[known.id] = _explained(known, closures, unexplained, changes_before(known, world, facts))
        else:
            result[known.id] = replace(known, next_step=_with_fixes(known.next_step, closures))
    for closed in _outside_private_ranges(world):
        result[closed.incident_id] = _incident(closed, (), closed.clusters)
    return list(result.values())


def _denied(world: World, plan: RoutingPlan) -> Iterator[tuple[ClosedAccess, list[_Evidence]]]:
    by_service, by_port = defaultdict[tuple[str, str], set[str]](set), defaultdict[int, set[str]](set)
    for cluster, gateways in world.gateways.items():
        for status in gateways.values() if world.has_member_agent(cluster) else ():
            for name, services in status.denied_services.items():
                for service in services:
                    by_service[name, service].add(cluster)
            for port in status.denied_ports:
                by_port[port].add(cluster)
    if not (by_service or by_port):
        return
    for closed in _closures(resources_key(world), listeners_without_https(world.profiles)):
        evidence = [
            _Evidence(denial, service, cluster)
            for service in map(str, closed.services)
            for denial in DENIALS_BY_CAUSE.get(closed.cause, ())
            for name in _reported_names(denial, closed.cause, world, service)
            for cluster in by_service.get((name, service), ())
            if not closed.clusters or cluster in closed.clusters
            if closed.cause != "residency" or _needs_forbidden_cluster(plan, service, cluster)
        ]
        if closed.cause == "private-port" and isinstance(closed.resource, GlobalService):
            evidence += [
                _Evidence(Denial.CLOSED, str(closed.resource.service), cluster)
                for port in closed.resource.spec.ports
                for cluster in by_port.get(port.dedicated_gateway_port, ())
            ]
        if evidence and has_local_callers(closed, world.services):
            yield closed, evidence


def _reported_names(denial: Denial, cause: str, world: World, name: ServiceName) -> list[str]:
    """Return the names under which agents report the denials that this cause can explain."""
    if cause in _OUTSIDE_CALLERS:
        return [denial.at(_OUTSIDE_CALLERS[cause])]
    if cause not in _OF_LOCAL_CALLERS:
        listeners = ["public"] if cause in _OF_CLIENTS else ["public", "egress"]
        return [denial.at(listener) for listener in ("", *listeners)]
    service = world.global_services().get(ServiceKey.parse(name))
    may_be_public = service and service.spec.hosts and not all(port.is_http for port in service.spec.ports)
    if denial is Denial.CLOSED and may_be_public:
        return []  # These may be the strangers that a public port's allow-list keeps out.
    return [denial.at(""), denial.at("egress")]


@lru_cache(maxsize=2)
def _closures(key: ResourcesKey, listeners: ListenersWithoutHttps) -> list[ClosedAccess]:
    world = key.world
    by_age = sorted(world.documents, key=lambda name: (world.created.get(name, 0), name))
    resources = build_document_set([world.documents[name] for name in by_age])
    use = GatewayUse(
        listeners_without_https=listeners,
        reports=world.services,
        written_at=lambda name: world.revisions.get(keys.document(name)),
    )
    return list(unaccepted_closed_access(with_gateway_use(resources, use)))


def _needs_forbidden_cluster(plan: RoutingPlan, name: ServiceName, caller: ClusterName) -> bool:
    """Return whether only the routing policy keeps a cluster's callers from healthy endpoints."""
    service = plan.services.get(name)
    route = service and service.route(Source(SourceKind.CLUSTER, caller))
    if not service or not route or (route.targets and route.outcome is None):
        return False
    forbidden = {entry.cluster for entry in route.excluded if entry.because.reason is Reason.FORBIDDEN}
    return any(cluster.healthy for name, cluster in service.clusters.items() if name in forbidden)


def _outside_private_ranges(world: World) -> Iterator[ClosedAccess]:
    denying = {
        cluster: gateways.values()
        for cluster, gateways in world.gateways.items()
        if world.has_member_agent(cluster) and any(status.denied_ports for status in gateways.values())
    }
    if denying:
        resources = build_document_set([*world.clusters().values(), *world.global_services().values()])
        yield from unaccepted(find_denying_clusters(resources, denying))


def _reports(incident: Incident, evidence: _Evidence, failing_statuses: set[tuple[str, int]]) -> bool:
    """A service's 500s and its denied calls are different outages."""
    if incident.severity is not IncidentSeverity.CRITICAL or evidence.service not in incident.services:
        return False
    if (evidence.service, _STATUSES.get(evidence.denial)) in failing_statuses:
        return incident.kind == "service-errors"
    return incident.kind in _KINDS_OF_OUTAGES.get(evidence.denial, ())


def _unexplained_services(
    incident: Incident, evidence: Sequence[_Evidence], failing_statuses: set[tuple[str, int]]
) -> list[ServiceName]:
    """Return the incident's services that have no denied calls, or that also fail with another status."""
    denied = {(each.service, _STATUSES.get(each.denial, _UNREACHABLE_STATUS)) for each in evidence}
    explained = {name for name, _ in denied} - {name for name, _ in failing_statuses - denied}
    return [name for name in incident.services if name not in explained]


def _explained(
    incident: Incident,
    closures: Sequence[ClosedAccess],
    unexplained: Sequence[ServiceName],
    changes: Sequence[RecentChange],
) -> Incident:
    """Lead with the fixes. The incident's own advice stays only for the failures that they do not explain."""
    mistakes = [change for change in changes if not change.intended]
    newest = mistakes[0].resources if mistakes else ()
    closures = sorted(closures, key=lambda closed: str(closed.resource.key) not in newest)
    next_step = _with_fixes("", closures)
    if unexplained:
        # An incident that waits for proof of a recovery is the previous one, which has the fixes already.
        if is_partly_explained(incident):
            return incident
        rest = f"That does not explain the failures of {abbreviate_names(unexplained)}. {incident.next_step}"
        with_fixes = replace(incident, next_step=f"{next_step} {rest}")
        return annotate(with_fixes, references_of(incident), is_partly_explained=True)
    resources = {str(closed.resource.key) for closed in closures}
    references = set[ChangeReference]()
    for change in mistakes:
        if written := sorted(resources.intersection(change.resources)):
            next_step += (
                f" Audit record {change.record} wrote {abbreviate_names(written)}. "
                f"{change.remedy}, if that change was a mistake."
            )
            references = references_to([change]) | references_in_remedy(change)
            break
    explained = replace(incident, summary=_summary(closures[0]), reaction=_REACTION, next_step=next_step)
    return annotate(explained, references, is_partly_explained=False)


def _with_fixes(next_step: str, closures: Iterable[ClosedAccess]) -> str:
    """Only the first few resources get a sentence, because a cluster can have a thousand."""
    for closed in closures:
        advice = f"{_summary(closed)}. {as_sentence(describe_fix(closed))}"
        if advice not in next_step and len(next_step) <= _MAX_ADVICE_LENGTH:
            next_step = f"{next_step} {advice}".lstrip()
    return next_step


def _summary(closed: ClosedAccess) -> str:
    return f"{closed.resource.key}: {closed.message}"


def _incident(
    closed: ClosedAccess, services: Sequence[ServiceName], clusters: Iterable[ClusterName]
) -> Incident:
    names = sorted(clusters)
    calls = f"calls to {abbreviate_names(services)}" if services else "connections"
    return Incident(
        id=closed.incident_id,
        kind=INCIDENT_KIND,
        severity=IncidentSeverity.CRITICAL,
        summary=_summary(closed),
        services=tuple(services),
        clusters=tuple(names),
        effect=f"The gateways of {abbreviate_names(names)} have denied {calls} in the last 3 minutes.",
        reaction=_REACTION,
        next_step=as_sentence(describe_fix(closed)),
    )
