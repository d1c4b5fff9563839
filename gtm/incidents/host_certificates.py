# SPDX-License-Identifier: Apache-2.0
"""Lists the public hosts' certificates that are missing or late, and opens an incident for each site.

An incident waits until the agent finds the certificate late, so a new host pages nobody.
"""

from collections.abc import Iterator, Sequence

from msgspec.structs import replace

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


def certificate_rows(world: World, plan: RoutingPlan, now_s: float | None) -> list[CertificateRow]:
    """Return the certificates that need attention, by cluster and host.

    `now_s` matters only for a silent agent, which cannot report an expiry. It moves no traffic.
    """
    if not world.certificates:
        return []
    service_by_host = {host: name for name, service in plan.services.items() for host in service.hosts}
    rows = []
    for cluster, states in sorted(_states_by_cluster(world, plan).items()):
        is_silent = cluster not in world.heartbeats
        for host, state in sorted(states.items()):
            is_unreported = is_silent and state.status is CertificateStatus.VALID
            if is_unreported and now_s is not None and now_s > state.until_s:
                state = replace(state, status=CertificateStatus.EXPIRED, is_late=True)
            service = service_by_host.get(host, "")
            if _needs_attention(plan, service, host, cluster, state):
                rows.append(_row(plan, service, host, cluster, state, is_silent=is_silent))
    return rows


def _states_by_cluster(
    world: World, plan: RoutingPlan
) -> dict[ClusterName, dict[DnsName, HostCertificateState]]:
    states = {
        name: dict(report.hosts) for name, report in world.certificates.items() if name in plan.clusters
    }
    for service in plan.services.values():
        for host, gap in (service.certificate_gaps or {}).items():
            for cluster in gap.lacking:
                states.setdefault(cluster, {}).setdefault(host, PLAIN_HTTP_SITE)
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
    for row in certificate_rows(world, plan, now_s):
        if only not in ("", row.service):
            continue
        if row.certificate.may_need_none and not _is_in_gap(plan, row.service, row.host, row.cluster):
            continue
        if row.certificate.is_late and row.certificate.status is not CertificateStatus.VALID:
            missing.setdefault(row.cluster, []).append(row)
        elif row.certificate.is_late and row.certificate.is_acme:
            unrenewed.setdefault(row.cluster, []).append(row)
    for cluster, rows in missing.items():
        yield _missing_incident(plan, rows, is_silent=cluster not in world.heartbeats)
    yield from map(_renewal_incident, unrenewed.values())


def _missing_incident(plan: RoutingPlan, rows: Sequence[CertificateRow], *, is_silent: bool) -> Incident:
    rows = sorted(rows, key=lambda row: not row.has_clients)
    cluster, failing = rows[0].cluster, [row.host for row in rows if row.has_clients]
    incident = replace(
        _incident("host-certificate-missing", rows),
        effect=f"DNS sends no clients of these hosts to {cluster}, and it cannot take them in a failover.",
        reaction="Other hosts are not affected. DNS returns the site as soon as it has the certificate.",
    )
    if not failing:
        return incident
    hosts, verb = abbreviate_names(failing), "may fail" if is_silent else "fail"
    reaction = "No other site can take those clients, so DNS is unchanged."
    if is_silent:
        reaction = f"A silent agent moves no traffic. If clients fail, run `gtm drain {cluster}`."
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
