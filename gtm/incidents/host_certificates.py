# SPDX-License-Identifier: Apache-2.0
"""Lists the public hosts' certificates that are missing or late, and opens an incident for each site.

An incident opens at once if DNS sends a host's clients to a site without the certificate, and HTTPS has been
working for the host. Otherwise it waits until the agent finds the certificate late, so that a new host pages
nobody.
"""

from collections.abc import Iterator, Mapping, Sequence

from msgspec.structs import replace

from gtm.incidents.control_plane import ALERT_CLOCK_SKEW_S
from gtm.incidents.wording import abbreviate_names, failback_command, foreign_text
from gtm.model.certificate_report import (
    CertificateRow,
    CertificateStatus,
    HostCertificateState,
    describe_certificate,
)
from gtm.model.certificate_routes import plan_of_host
from gtm.model.expiry import format_date
from gtm.model.ids import ClusterName, DnsName, ServiceName
from gtm.model.incident import Incident, IncidentSeverity
from gtm.model.plan import RoutingPlan
from gtm.model.reason import Reason
from gtm.model.syntax.printable import escape_line
from gtm.model.world import World
from gtm.routing.certificate_gaps import PLAIN_HTTP_SITE
from gtm.routing.simulation.certificates import ServiceInPlan, answered_without_certificate, reported_states

_NEW_CERTIFICATE_S = 3600.0 + 900.0
"""Let's Encrypt backdates a certificate by an hour, and agents wait 15 minutes for their first one."""

type _StateByHostAndSite = Mapping[tuple[DnsName, ClusterName], HostCertificateState]


def certificate_rows(world: World, plan: RoutingPlan, now_s: float | None) -> list[CertificateRow]:
    """Return the certificates that need attention, by cluster and host.

    `now_s` matters only for an expiry that the agent has not reported. It moves no traffic.
    """
    return _rows(world, plan, now_s, _failing_sites(world, plan))


def _failing_sites(world: World, plan: RoutingPlan) -> _StateByHostAndSite:
    return {
        (host, site): state
        for name, service in (plan.services.items() if world.certificates else ())
        for host, site, state in answered_without_certificate(ServiceInPlan(world, name, service))
    }


def _rows(
    world: World, plan: RoutingPlan, now_s: float | None, failing: _StateByHostAndSite
) -> list[CertificateRow]:
    if not world.certificates:
        return []
    service_by_host = {host: name for name, service in plan.services.items() for host in service.hosts}
    rows = []
    for cluster, states in sorted(_states_by_cluster(world, plan, failing).items()):
        is_silent = cluster not in world.heartbeats
        # A running agent gets time to report an expiry itself. Its report can be old after a restart.
        wait_s = 0.0 if is_silent else ALERT_CLOCK_SKEW_S
        for host, state in sorted(states.items()):
            is_valid = state.status is CertificateStatus.VALID
            if is_valid and now_s is not None and now_s > state.until_s + wait_s:
                state = replace(state, status=CertificateStatus.EXPIRED, is_late=True)
            service = service_by_host.get(host, "")
            if (host, cluster) in failing or _needs_attention(plan, service, host, cluster, state):
                rows.append(_row(plan, service, host, cluster, state, is_silent=is_silent))
    return rows


def _states_by_cluster(
    world: World, plan: RoutingPlan, failing: _StateByHostAndSite
) -> dict[ClusterName, dict[DnsName, HostCertificateState]]:
    states = {
        name: dict(report.hosts) for name, report in world.certificates.items() if name in plan.clusters
    }
    for service in plan.services.values():
        for host, gap in (service.certificate_gaps or {}).items():
            for cluster in gap.lacking:
                states.setdefault(cluster, {}).setdefault(host, PLAIN_HTTP_SITE)
    for (host, cluster), state in failing.items():
        states.setdefault(cluster, {})[host] = state
    return states


def _needs_attention(
    plan: RoutingPlan, service: ServiceName, host: DnsName, cluster: ClusterName, state: HostCertificateState
) -> bool:
    if state.status is CertificateStatus.NOT_CONFIGURED:
        return _is_in_gap(plan, service, host, cluster)
    return state.is_lacking or state.is_late or bool(state.error)


def _is_in_gap(plan: RoutingPlan, service: ServiceName, host: DnsName, cluster: ClusterName) -> bool:
    gap = (plan.services[service].certificate_gaps or {}).get(host) if service else None
    return gap is not None and cluster in gap.lacking


def _row(
    plan: RoutingPlan,
    service: ServiceName,
    host: DnsName,
    cluster: ClusterName,
    state: HostCertificateState,
    *,
    is_silent: bool,
) -> CertificateRow:
    routes = plan_of_host(plan.services[service], host).client_routes() if service else ()
    summary = describe_certificate(host, cluster, state)
    return CertificateRow(
        cluster=cluster,
        host=host,
        service=service,
        summary=f"{summary}, by the last report of its silent agent" if is_silent else summary,
        has_clients=any(cluster in route.weights for route in routes),
        certificate=replace(state, error=escape_line(state.error)),
    )


def host_certificate_incidents(
    world: World, plan: RoutingPlan, now_s: float | None, *, only: ServiceName = ""
) -> Iterator[Incident]:
    """Yield the incidents of all hosts, or `only` of one service's hosts.

    Other incidents report a file or a Secret that is still valid, but overdue.
    """
    missing: dict[ClusterName, list[CertificateRow]] = {}
    unrenewed: dict[ClusterName, list[CertificateRow]] = {}
    failing = _failing_sites(world, plan)
    for row in _rows(world, plan, now_s, failing):
        if only not in ("", row.service):
            continue
        if (row.host, row.cluster) in failing and _has_https_worked(world, row, now_s):
            missing.setdefault(row.cluster, []).append(row)
        elif row.certificate.may_need_none and not _is_in_gap(plan, row.service, row.host, row.cluster):
            continue
        elif row.certificate.is_late and row.certificate.status is not CertificateStatus.VALID:
            missing.setdefault(row.cluster, []).append(row)
        elif row.certificate.is_late and row.certificate.is_acme:
            unrenewed.setdefault(row.cluster, []).append(row)
    for rows in missing.values():
        yield _missing_incident(world, plan, rows)
    yield from map(_renewal_incident, unrenewed.values())


def _has_https_worked(world: World, row: CertificateRow, now_s: float | None) -> bool:
    """Return whether a site redirects the row's host, or reports a certificate for it.

    A new host's certificates arrive seconds apart, and residency or a drain can keep DNS from following the
    first. A recent certificate therefore does not count while the row's is on its way.
    """
    states, own = reported_states(world, row.service, row.host).values(), row.certificate
    if any(state.is_redirected for state in states):
        return True
    starts_s = [state.from_s for state in states if state.until_s]
    is_on_its_way = own.status is CertificateStatus.MISSING and not (own.is_acme and own.error)
    if is_on_its_way and not own.is_late:
        return now_s is not None and any(start_s < now_s - _NEW_CERTIFICATE_S for start_s in starts_s)
    return bool(starts_s)


def _missing_incident(world: World, plan: RoutingPlan, rows: Sequence[CertificateRow]) -> Incident:
    rows = sorted(rows, key=lambda row: not row.has_clients)
    cluster, failing = rows[0].cluster, [row.host for row in rows if row.has_clients]
    incident = replace(
        _incident("host-certificate-missing", rows),
        effect=f"DNS sends no clients of these hosts to {cluster}, and it cannot take them in a failover.",
        reaction="Other hosts are not affected. DNS returns the site as soon as it has the certificate.",
    )
    if not failing:
        return incident
    is_silent, report = cluster not in world.heartbeats, world.certificates.get(cluster)
    reported = report.hosts.get(rows[0].host) if report else None
    is_unreported = reported is not None and reported.status is CertificateStatus.VALID
    hosts, verb = abbreviate_names(failing), "may fail" if is_silent or is_unreported else "fail"
    reaction = "No other site can take those clients, so DNS is unchanged."
    if is_silent:
        reaction = f"A silent agent moves no traffic. If clients fail, run `gtm drain {cluster}`."
    elif is_unreported:
        reaction = (
            "The agent still reports the certificate as valid, so DNS is unchanged. Check its log and the "
            f"clocks. If clients fail, run `gtm drain {cluster}`."
        )
    elif waiting := _waiting_for_failback(plan, rows[0]):
        command = failback_command(incident.id, [rows[0].service], waiting[0])
        reaction = (
            f"{waiting[0]} has the certificate, but waits for failback. To end the wait, run `{command}`."
        )
    return replace(
        incident,
        severity=IncidentSeverity.CRITICAL,
        effect=f"DNS sends clients of {hosts} to {cluster}, where those that verify certificates {verb}.",
        reaction=reaction,
    )


def _waiting_for_failback(plan: RoutingPlan, row: CertificateRow) -> list[ClusterName]:
    """Return the clusters that have the row's certificate, and get no clients only because they wait."""
    service = plan.services[row.service]
    gap = (service.certificate_gaps or {}).get(row.host)
    return [
        fallback.cluster
        for route in service.client_routes()
        for fallback in route.fallbacks
        if gap and fallback.cluster in gap.having and fallback.because.reason is Reason.AWAITING_FAILBACK
    ]


def _renewal_incident(rows: Sequence[CertificateRow]) -> Incident:
    return replace(
        _incident("renewal-failing", sorted(rows, key=lambda row: row.certificate.until_s)),
        effect="Traffic is not affected before the expiry.",
        reaction="The agent keeps the certificate, and keeps ordering a new one.",
    )


def _incident(kind: str, rows: Sequence[CertificateRow]) -> Incident:
    first, state = rows[0], rows[0].certificate
    summary = first.summary + (f" (and {len(rows) - 1} more; `gtm status` lists them)" if rows[1:] else "")
    next_step = (
        "Give that site a certificate for the host: `acme`, `public_certificate` or `certificateRefs`."
    )
    if state.is_acme:
        next_step = f"Fix the cause of the error, or read the log of the agent in {first.cluster}."
    if state.next_attempt_s:
        next_step += f" The next attempt is at {format_date(state.next_attempt_s)}."
    return Incident(
        id=f"{kind}/{first.cluster}",
        kind=kind,
        severity=IncidentSeverity.WARNING,
        summary=f"{summary}: {foreign_text(state.error)}" if state.error else summary,
        services=tuple(sorted({row.service for row in rows} - {""})),
        clusters=(first.cluster,),
        next_step=next_step,
    )
