# SPDX-License-Identifier: Apache-2.0
"""Finds the certificates that clients would need after a change of plan, and that are missing or late."""

from collections.abc import Iterable, Iterator
from typing import NamedTuple

from gtm.model.certificate_report import CertificateStatus, describe_certificate
from gtm.model.certificate_routes import plan_of_host
from gtm.model.ids import ClusterName, DnsName, Sentence, ServiceKey, ServiceName
from gtm.model.plan import RoutingPlan, ServicePlan
from gtm.model.world import World
from gtm.routing.certificate_gaps import ServiceCertificates

_MAX_SENTENCES = 20


class CertificateRisks(NamedTuple):
    """One sentence for each host and site, up to a limit."""

    missing: tuple[Sentence, ...] = ()
    late: tuple[Sentence, ...] = ()


class _Move(NamedTuple):
    """The sites that DNS returns to one group of a host's clients, before and after a change."""

    before: set[ClusterName]
    after: set[ClusterName]


def certificate_risks(world: World, before: RoutingPlan, after: RoutingPlan) -> CertificateRisks:
    """Check the sites that DNS would return for each host whose clients move."""
    missing: list[Sentence] = []
    late: list[Sentence] = []
    for name, old in sorted(before.services.items()) if world.certificates else ():
        if (new := after.services.get(name, old)) is old:
            continue
        certificates = ServiceCertificates(world, ServiceKey.parse(name), old.clusters)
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


def moves_without_certificate(
    world: World, service: ServiceName, old: ServicePlan, new: ServicePlan
) -> Iterator[tuple[DnsName, list[ClusterName]]]:
    """Yield each host whose working clients would move, with their new sites that lack its certificate.

    These are the missing certificates of `certificate_risks`, without those whose clients fail already.
    """
    if not world.certificates or new is old:
        return
    certificates = ServiceCertificates(world, ServiceKey.parse(service), old.clusters)
    for host in old.hosts:
        lacking = set(certificates.lacking(host))
        moves = [
            move for move in _moves(old, new, host) if move.before != move.after and move.before - lacking
        ]
        if sites := _unfit_sites(certificates, host, moves):
            yield host, sites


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


def _moves(old: ServicePlan, new: ServicePlan, host: DnsName) -> list[_Move]:
    before = {route.source: route.weights for route in plan_of_host(old, host).client_routes()}
    return [
        _Move(set(before.get(route.source, ())), set(route.weights))
        for route in plan_of_host(new, host).client_routes()
    ]


def _describe_missing(
    certificates: ServiceCertificates, host: DnsName, moves: Iterable[_Move]
) -> list[Sentence]:
    states = certificates.states(host)
    return [
        describe_certificate(host, site, states[site]) for site in _unfit_sites(certificates, host, moves)
    ]


def _unfit_sites(
    certificates: ServiceCertificates, host: DnsName, moves: Iterable[_Move]
) -> list[ClusterName]:
    """Return the sites that would get HTTPS clients of a host, and cannot serve them.

    A new host that has no certificate anywhere has no HTTPS clients to lose. A site that serves plain HTTP
    stays in DNS for its own clients, but is no standby for a site that serves HTTPS.
    """
    states = certificates.states(host)
    if not (certificates.having(host) or any(state.until_s for state in states.values())):
        return []
    lacking = set(certificates.lacking(host))
    plain = {site for site, state in states.items() if state.may_need_none}
    valid = {site for site, state in states.items() if state.status is CertificateStatus.VALID}
    unfit: set[ClusterName] = set()
    for move in moves:
        unfit |= move.after & (lacking | plain if valid & (move.before - move.after) else lacking)
    return sorted(unfit)
