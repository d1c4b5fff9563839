# SPDX-License-Identifier: Apache-2.0
"""Selects the hosts that witnesses request at each load balancer address of a cluster's own ingress.

A cloud load balancer accepts connections even when its cluster is dead, so a TCP check misses that loss.
`gtm.witness.ingress_votes` turns the results into votes.
"""

from collections import Counter
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, field

from gtm.health.target_quorum import INGRESS_KEY_SUFFIX, target_voters
from gtm.model.document import GlobalService
from gtm.model.ids import ServiceKey
from gtm.model.report import Exposure, ServiceReport
from gtm.model.syntax.ip_prefix import is_address
from gtm.model.world import World

_MAX_HOSTS = 3
_MAX_PORTS = 2


@dataclass(frozen=True, slots=True)
class _RequestedHost:
    host: str
    service: ServiceKey
    uses_tls_by_port: Mapping[int, bool]


@dataclass(frozen=True, slots=True)
class _IngressAddress:
    """One address of a load balancer. `services` leave the cluster if the whole address fails."""

    address: str
    is_agent_silent: bool
    requested: list[_RequestedHost] = field(default_factory=list)
    services: set[ServiceKey] = field(default_factory=set)
    hosts_by_service: dict[ServiceKey, tuple[str, ...]] = field(default_factory=dict)
    """All exported hosts, including those without ready pods."""


def _ingress_addresses(world: World, clusters: Collection[str]) -> dict[str, _IngressAddress]:
    """Return the addresses of these clusters that get HTTP checks."""
    declared = world.clusters()
    return {
        ingress.address: ingress
        for cluster in sorted(clusters)
        if declared[cluster].spec.ingress_check != "TCP"
        for ingress in _cluster_addresses(world, cluster)
    }


def _cluster_addresses(world: World, cluster: str) -> Iterator[_IngressAddress]:
    profile, ledger = world.profiles.get(cluster), world.cluster_ledgers.get(cluster)
    gateways = {each.name: each for each in (profile.gateways if profile else ()) if each.is_foreign}
    if not gateways:
        return
    # The oldest objects come first, so a new host or namespace does not replace a host that has passed.
    exposed = sorted(_exposed_services(world, cluster), key=lambda item: (item[2].since, item[0]))
    http_gateways = {host.gateway for _, _, exposure in exposed for host in exposure.ready_http_hosts}
    is_silent = ledger is not None and ledger.silent is not None
    ingresses: dict[str, _IngressAddress] = {}
    ready: dict[str, dict[str, tuple[ServiceKey, dict[int, bool]]]] = {}
    for key, report, exposure in exposed:
        for gateway in (gateways[name] for name in report.served.public if name in gateways):
            for address in gateway.addresses:
                ingress = ingresses.setdefault(address, _IngressAddress(address, is_silent))
                ingress.hosts_by_service[key] = exposure.hosts
                if gateway.name in http_gateways:
                    ingress.services.add(key)
                for host in exposure.ready_http_hosts:
                    if host.gateway == gateway.name and "*" not in host.host:
                        _, ports = ready.setdefault(address, {}).setdefault(host.host, (key, {}))
                        if len(ports) < _MAX_PORTS:
                            ports.setdefault(gateway.ports.public, host.tls)
    for address in filter(is_address, ingresses):
        ingresses[address].requested.extend(_choose_hosts(ready.get(address, {})))
        yield ingresses[address]


def _choose_hosts(ready: Mapping[str, tuple[ServiceKey, dict[int, bool]]]) -> Iterator[_RequestedHost]:
    """Take the first host of each namespace before the second of any."""
    seen = Counter[str]()
    turn_by_host = {}
    for host, (key, _) in ready.items():
        seen[key.namespace] += 1
        turn_by_host[host] = seen[key.namespace]
    for host in sorted(ready, key=turn_by_host.__getitem__)[:_MAX_HOSTS]:
        key, ports = ready[host]
        # An object has no `tls` if the cloud holds the certificate. Port 80 may then be closed, or redirect.
        yield _RequestedHost(host, key, {80: False, 443: True} if ports == {80: False} else ports)


def _exposed_services(world: World, cluster: str) -> Iterator[tuple[ServiceKey, ServiceReport, Exposure]]:
    resources = world.global_services()
    for key, reports in world.services.items():
        report = reports.get(cluster)
        if report and isinstance(report.exposure, Exposure) and _uses_default(resources.get(key), cluster):
            yield key, report, report.exposure


def _uses_default(resource: GlobalService | None, cluster: str) -> bool:
    """The standby of a single-active service fails requests on purpose."""
    return resource is None or not (
        resource.spec.health_check
        or resource.spec.routing.single_active
        or any(target.cluster == cluster for target in resource.spec.targets or ())
    )


def _addresses_with_votes(world: World, cluster: str) -> set[str]:
    """Return the addresses whose HTTP check has passed from a site that would survive the cluster's loss."""
    voters = target_voters(world)
    site = voters.site_by_witness.get(cluster)
    witnesses = {name for name in voters.voting_witnesses if voters.site_by_witness[name] != site}
    return {
        target.removesuffix(INGRESS_KEY_SUFFIX)
        for votes in (world.target_votes.values() if voters.counts_ingress_votes else ())
        for witness in witnesses.intersection(votes)
        for target in votes[witness].targets
        if target.endswith(INGRESS_KEY_SUFFIX)
    }


def tcp_only_services(world: World, cluster: str) -> list[ServiceKey]:
    """Return the services with ready HTTP hosts in a cluster where no HTTP check decides yet, sorted."""
    profile = world.profiles.get(cluster)
    gateways = [each for each in (profile.gateways if profile else ()) if each.is_foreign]
    if not gateways:
        return []
    # One address is enough, because many witnesses have no route to IPv6 addresses.
    voted = _addresses_with_votes(world, cluster)
    unchecked = {gateway.name for gateway in gateways if voted.isdisjoint(gateway.addresses)}
    return sorted(
        key
        for key, _, exposure in _exposed_services(world, cluster)
        if any(host.gateway in unchecked for host in exposure.ready_http_hosts)
    )


def tcp_only_warning(world: World, cluster: str) -> str | None:
    """Say what the TCP check of a cluster's ingress cannot detect, if it is the only check of a service."""
    names = [str(key) for key in tcp_only_services(world, cluster) if len(world.services[key]) > 1]
    if not names:
        return None
    if cluster in world.clusters() and world.clusters()[cluster].spec.ingress_check == "TCP":
        cause = "its ingressCheck is TCP"
    elif not target_voters(world).counts_ingress_votes:
        cause = "a manager or DNS node is too old for HTTP checks"
    else:
        cause = "no HTTP check has passed from another site"
    others = f" and {len(names) - 1} more" if len(names) > 1 else ""
    return (
        f"{names[0]}{others}: the ingress of {cluster} has only a TCP check, because {cause}. "
        f"DNS would keep returning {cluster} if its load balancer accepts connections and responds 503"
    )
