# SPDX-License-Identifier: Apache-2.0
"""Finds the certificates that clients need, now or after a change of plan, and that are missing or late."""

from collections.abc import Iterable, Iterator
from typing import NamedTuple

from gtm.model.certificate_report import CertificateStatus, HostCertificateState, describe_certificate
from gtm.model.certificate_routes import plan_of_host
from gtm.model.ids import ClusterName, DnsName, Sentence, ServiceKey, ServiceName
from gtm.model.plan import RoutingPlan, ServicePlan
from gtm.model.reason import HEALTHY_FALLBACK_REASONS
from gtm.model.syntax.humanize import join_names
from gtm.model.world import World
from gtm.routing.certificate_gaps import ServiceCertificates

_MAX_SENTENCES = 20


class CertificateRisks(NamedTuple):
    """One sentence for each host and site, up to a limit."""

    missing: tuple[Sentence, ...] = ()
    late: tuple[Sentence, ...] = ()
    """The overdue renewals, and the hosts whose first certificate is overdue at every site."""


class ServiceInPlan(NamedTuple):
    """A service in one state of the fleet."""

    world: World
    name: ServiceName
    plan: ServicePlan

    def certificates(self) -> ServiceCertificates:
        """Leave out the clusters that the service only names, which would count as having certificates."""
        key = ServiceKey.parse(self.name)
        reports = self.world.services.get(key, ())
        sites = (name for name, cluster in self.plan.clusters.items() if name in reports or cluster.total)
        return ServiceCertificates(self.world, key, sites)


class _Move(NamedTuple):
    """The sites that DNS returns to one group of a host's clients, before and after a change."""

    before: set[ClusterName]
    after: set[ClusterName]


def certificate_risks(world: World, before: RoutingPlan, after: RoutingPlan) -> CertificateRisks:
    """Check the sites that DNS would return for each host whose clients move."""
    missing: list[Sentence] = []
    late = list(unissued_hosts(world, before))
    for name, old in sorted(before.services.items()) if world.certificates else ():
        if (new := after.services.get(name, old)) is old:
            continue
        certificates = ServiceInPlan(world, name, old).certificates()
        for host in old.hosts:
            moves = _moves(old, new, host)
            if any(move.before != move.after for move in moves):
                sites = {site for move in moves for site in move.after}
                missing += _describe_missing(certificates, host, moves)
                late += [
                    describe_certificate(host, site, state)
                    for site, state in certificates.states(host).items()
                    if site in sites and state.is_late and state.status is CertificateStatus.VALID
                ]
    return CertificateRisks(tuple(missing[:_MAX_SENTENCES]), tuple(late[:_MAX_SENTENCES]))


def unissued_hosts(world: World, plan: RoutingPlan) -> Iterator[Sentence]:
    """Describe each host that has no certificate at any site, once one is late or an order has failed."""
    overdue = {
        host
        for report in world.certificates.values()
        for host, state in report.hosts.items()
        if _is_first_overdue(state)
    }
    for name, service in sorted(plan.services.items()) if overdue else ():
        for host in filter(overdue.__contains__, service.hosts):
            certificates = ServiceInPlan(world, name, service).certificates()
            is_overdue = any(map(_is_first_overdue, certificates.states(host).values()))
            if is_overdue and not _has_https_clients(certificates, host):
                yield f"no site of {name} has a certificate for {host}, so its HTTPS clients fail already"


def _is_first_overdue(state: HostCertificateState) -> bool:
    is_expected = state.status is CertificateStatus.MISSING and not state.may_need_none
    return is_expected and (state.is_late or bool(state.error))


def move_without_certificate(old: ServiceInPlan, new: ServiceInPlan, host: DnsName) -> Sentence:
    """Describe the move of a host's working clients to sites that lack its certificate, or return "".

    These are the missing certificates of `certificate_risks`, without those whose clients fail already. The
    state before the change says whether HTTPS works, because the change may take a site out of the plan. The
    two services differ if the host gets a new owner.
    """
    if not old.world.certificates or new.plan is old.plan:
        return ""
    moves = [move for move in _moves(old.plan, new.plan, host) if move.before != move.after]
    if not moves:
        return ""
    origin = old.certificates()
    lacking = set(origin.lacking(host))
    working = [move for move in moves if move.before - lacking]
    if sites := _unfit_sites(origin, new.certificates(), host, working):
        return f"DNS would send clients of {host} to {join_names(sites)}, without a valid certificate"
    return ""


def missing_at_standby(world: World, services: Iterable[ServiceName], standby: ClusterName) -> list[Sentence]:
    """Return a sentence for each certificate that these services need at their standby."""
    resources = world.global_services() if world.certificates else {}
    missing: list[Sentence] = []
    for key in filter(resources.__contains__, map(ServiceKey.parse, services)):
        sites = set(world.services.get(key, ()))
        certificates = ServiceCertificates(world, key, sites)
        for host in resources[key].spec.hosts:
            missing += _describe_missing(certificates, host, [_Move(sites, {standby})])
    return missing[:_MAX_SENTENCES]


def reported_states(
    world: World, service: ServiceName, host: DnsName
) -> dict[ClusterName, HostCertificateState]:
    """Return a host's state at every site. A site keeps its certificate after the service has left it.

    A wildcard at a site that does not run the service is left out, because it may be meant for other hosts.
    """
    own_sites = world.services.get(ServiceKey.parse(service), ()) if service else ()
    return {
        site: state
        for site, report in sorted(world.certificates.items())
        if (state := report.hosts.get(host)) and (site in own_sites or not state.is_by_wildcard)
    }


def answered_without_certificate(
    service: ServiceInPlan,
) -> Iterator[tuple[DnsName, ClusterName, HostCertificateState]]:
    """Yield each host and site that DNS returns now, although the site lacks the host's certificate."""
    if not (service.world.certificates and service.plan.hosts):
        return
    certificates = service.certificates()
    for host in service.plan.hosts:
        states = certificates.states(host)
        unfit = {site for site, state in states.items() if state.is_lacking or state.may_need_none}
        if not unfit:
            continue
        routes = plan_of_host(service.plan, host).client_routes()
        answered = unfit & {site for route in routes for site in route.weights}
        if answered and not _needs_https_everywhere(service, host):
            answered.intersection_update(certificates.lacking(host))
        yield from ((host, site, states[site]) for site in sorted(answered))


def describe_failing_sites(service: ServiceInPlan) -> Iterator[tuple[ClusterName, Sentence]]:
    for host, site, state in answered_without_certificate(service):
        yield site, f"{describe_certificate(host, site, state)}, but DNS sends the host's clients there"


def _needs_https_everywhere(service: ServiceInPlan, host: DnsName) -> bool:
    """Return whether a site that serves plain HTTP gets a host's HTTPS clients.

    Such a site may keep its own clients while the service's sites with the certificate are in rotation.
    """
    states = reported_states(service.world, service.name, host)
    if any(state.is_redirected for state in states.values()):
        return True
    certified = {site for site, state in states.items() if state.until_s}
    in_rotation = set[ClusterName]()
    for route in service.plan.client_routes():
        in_rotation.update(route.weights)
        in_rotation.update(
            each.cluster for each in route.fallbacks if each.because.reason in HEALTHY_FALLBACK_REASONS
        )
    reports = service.world.services.get(ServiceKey.parse(service.name), ())
    return not in_rotation >= (certified.intersection(reports) or certified)


def _moves(old: ServicePlan, new: ServicePlan, host: DnsName) -> list[_Move]:
    """The clients of a new locality may come from any site."""
    before = {route.source: set(route.weights) for route in plan_of_host(old, host).client_routes()}
    everywhere = set[ClusterName]().union(*before.values())
    return [
        _Move(before.get(route.source, everywhere), set(route.weights))
        for route in plan_of_host(new, host).client_routes()
    ]


def _describe_missing(
    certificates: ServiceCertificates, host: DnsName, moves: Iterable[_Move]
) -> list[Sentence]:
    states = certificates.states(host)
    sites = _unfit_sites(certificates, certificates, host, moves)
    return [describe_certificate(host, site, states[site]) for site in sites]


def _has_https_clients(certificates: ServiceCertificates, host: DnsName) -> bool:
    """A new host that has no certificate anywhere has none."""
    states = certificates.states(host).values()
    return bool(certificates.having(host)) or any(state.until_s for state in states)


def _unfit_sites(
    origin: ServiceCertificates, destination: ServiceCertificates, host: DnsName, moves: Iterable[_Move]
) -> list[ClusterName]:
    """Return the sites that would get HTTPS clients of a host, and cannot serve them.

    A site that serves plain HTTP stays in DNS for its own clients, but takes none from a site with HTTPS.
    """
    if not _has_https_clients(origin, host):
        return []
    lacking = set(destination.lacking(host))
    plain = {site for site, state in destination.states(host).items() if state.may_need_none}
    valid = {site for site, state in origin.states(host).items() if state.status is CertificateStatus.VALID}
    unfit: set[ClusterName] = set()
    for move in moves:
        unfit |= move.after & lacking
        if valid & move.before:
            unfit |= plain & (move.after if valid & (move.before - move.after) else move.after - move.before)
    return sorted(unfit)
