# SPDX-License-Identifier: Apache-2.0
"""Plans a drill's clients from the forecast: their localities, name servers and sites. Pure."""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import lru_cache
from ipaddress import IPv4Network, IPv6Network, ip_address

from msgspec.structs import replace

from gtm.dns.geo.ranges import ClientLocalities
from gtm.dns.protocol.message import RRType
from gtm.dns.protocol.name import name_to_text
from gtm.dns.tools.client_subnets import subnets_by_locality
from gtm.dns.zone import ZoneError, zone_from_document
from gtm.drill.clients.plan import (
    DrillClientLocality,
    DrillClientPlan,
    DrillNameServer,
    DrillProbePlan,
    DrillSite,
    total_query_rate,
    total_request_rate,
)
from gtm.drill.clients.probed_services import (
    host_of,
    matching_hosts,
    probed_services,
    service_of_host,
    steered_probes,
)
from gtm.drill.clients.secret_rules import manager_rejection
from gtm.health.target_checks import service_checks
from gtm.model.document import DnsZone, DrillPlanSpec
from gtm.model.document.drill_plan import HttpProvider
from gtm.model.document.health_check import HealthCheck
from gtm.model.ids import ServiceKey
from gtm.model.plan import Route, RoutingPlan
from gtm.model.route_key import RouteKey
from gtm.model.syntax.ip_prefix import is_address
from gtm.model.world import World
from gtm.routing.inputs.fleet import fleet_inputs_of

_MAX_LOCALITY_CLIENTS = 50
_MAX_CLIENT_INTERVAL_S = 4.0
"""A slower client might send no request between the expiry of its answer and the end of the fault."""
_SUBNETS_PER_LOCALITY = 10
_MAX_CANDIDATE_SERVICES = 100
"""The number of services among whose addresses the site of an unknown name is looked up."""
_DNS_PORT = 53


def plan_clients(
    world: World,
    plan: RoutingPlan,
    spec: DrillPlanSpec,
    forecast_shares: Mapping[str, Mapping[str, int]],
    localities: ClientLocalities,
) -> DrillClientPlan:
    """`forecast_shares` holds the percentages during the fault, by `service from source` and cluster."""
    probes = [
        (probe.name, probe.provider)
        for probe in spec.steady_state_hypothesis.probes
        if isinstance(probe.provider, HttpProvider)
    ]
    if not probes:
        return DrillClientPlan()
    planner = _Planner(world, plan, forecast_shares, localities)
    services, steered = probed_services(plan, spec), steered_probes(plan, spec)
    # Each probe gets an equal part of the rate, and one of its clients uses the system resolver.
    per_probe = int(_MAX_CLIENT_INTERVAL_S * total_request_rate(spec, _MAX_LOCALITY_CLIENTS) / len(probes))
    locality_limit = max(1, min(per_probe - 1, _MAX_LOCALITY_CLIENTS // max(1, len(steered))))
    probe_plans = []
    for name, provider in probes:
        host = host_of(provider.url)
        # Probes may have the same name, so only its own URL can give a probe access to secrets.
        owner = service_of_host(plan, host)
        if name in steered:
            planned = planner.steered(name, host, steered[name], locality_limit)
        else:
            planned = planner.unsteered(name, host, services.get(name, ""))
        owner = owner if owner == steered.get(name) else ""
        rejection = manager_rejection(provider, owner, planner.health_checks(owner))
        probe_plans.append(replace(planned, manager_rejection=rejection))
    client_count = sum(1 + len(probe.localities) for probe in probe_plans)
    return DrillClientPlan(
        probes=tuple(probe_plans),
        clusters=tuple(plan.clusters),
        requests_per_second=total_request_rate(spec, client_count),
        queries_per_second=total_query_rate(spec, client_count),
        not_tested=tuple(dict.fromkeys(planner.not_tested)),
    )


class _Planner:
    def __init__(
        self,
        world: World,
        plan: RoutingPlan,
        forecast_shares: Mapping[str, Mapping[str, int]],
        localities: ClientLocalities,
    ) -> None:
        self.not_tested: list[str] = []
        self._world = world
        self._plan = plan
        self._forecast_shares = forecast_shares
        self._fleet = fleet_inputs_of(world)
        self._has_localities = len(localities.names) > 1
        self._client_localities = localities
        self._servers_by_origin: dict[str, tuple[DrillNameServer, ...]] = {}

    def steered(self, probe: str, host: str, service: str, locality_limit: int) -> DrillProbePlan:
        planned = DrillProbePlan(probe=probe, service=service, is_steered=True, sites=self._sites(service))
        zones = [zone for zone in self._world.dns_zones() if f".{host}".endswith(f".{zone.spec.origin}")]
        if not zones:
            self.not_tested.append(f"No DnsZone names the servers of {host}, so no locality has clients.")
            return planned
        zone = max(zones, key=lambda zone: len(zone.spec.origin))
        if zone.spec.origin not in self._servers_by_origin:
            self._servers_by_origin[zone.spec.origin] = tuple(self._name_servers(zone))
        if self._has_localities and not zone.spec.client_subnet:
            self.not_tested.append(
                f"{zone.spec.origin} ignores client subnets, so only this machine's locality has clients."
            )
            localities: tuple[DrillClientLocality, ...] = (DrillClientLocality(name="this-machine"),)
        else:
            localities = self._localities(service, locality_limit)
        return replace(planned, name_servers=self._servers_by_origin[zone.spec.origin], localities=localities)

    def unsteered(self, probe: str, host: str, service: str) -> DrillProbePlan:
        self.not_tested.append(
            f"gtm's DNS does not steer {host}, so its probe has one client, on this machine."
        )
        if service:
            return DrillProbePlan(probe=probe, service=service, sites=self._sites(service))
        # The name may be an alias of a steered name, so its addresses can still identify a site.
        moved = [key for key in self._plan.services if self._taking_over(key)][:_MAX_CANDIDATE_SERVICES]
        sites_by_service = {key: self._sites(key) for key in moved}
        sites = (site for key in moved for site in sites_by_service[key])
        moved_hosts = {name for key in moved for name in self._plan.services[key].hosts}
        return DrillProbePlan(
            probe=probe,
            # Another service's name has no sites here, and hides a wildcard that would match it.
            sites_by_host={
                name: sites_by_service.get(key, ())
                for key, service_plan in self._plan.services.items()
                for name in service_plan.hosts
                if not moved_hosts.isdisjoint(matching_hosts(name))
            },
            sites=tuple(DrillSite(cluster=site.cluster, addresses=site.addresses) for site in sites),
        )

    def health_checks(self, service: str) -> list[HealthCheck]:
        resource = self._fleet.services.get(ServiceKey.parse(service)) if service else None
        return (
            [each.check for each in service_checks(self._world, resource) if each.check] if resource else []
        )

    def _shares_during(self, service: str, route: Route) -> Mapping[str, int]:
        return self._forecast_shares.get(str(RouteKey(service, str(route.source))), route.weights)

    def _taking_over(self, service: str) -> set[str]:
        return {
            cluster
            for route in self._plan.services[service].routes
            for cluster, percent in self._shares_during(service, route).items()
            if percent > route.weights.get(cluster, 0)
        }

    def _losing_traffic(self, service: str) -> set[str]:
        return {
            cluster
            for route in self._plan.services[service].routes
            for cluster, percent in route.weights.items()
            if percent > self._shares_during(service, route).get(cluster, 0)
        }

    def _localities(self, service: str, limit: int) -> tuple[DrillClientLocality, ...]:
        """Return the localities that the fault moves, or all if it moves none."""
        subnets = _subnets(self._client_localities)
        routes = [
            route
            for route in self._plan.services[service].client_routes()
            if not self._has_localities or route.source.name in subnets
        ]
        moved = [route for route in routes if self._shares_during(service, route) != route.weights]
        # If there are too many, each distinct move gets a client before any move gets a second one.
        move_counts: Counter[tuple[frozenset[str], frozenset[str]]] = Counter()
        ranks = {}
        for route in moved or routes:
            move = frozenset(route.weights), frozenset(self._shares_during(service, route))
            ranks[route.source.name] = move_counts[move]
            move_counts[move] += 1
        ranked = sorted(moved or routes, key=lambda route: ranks[route.source.name])
        if omitted := [route.source.name for route in ranked[limit:]]:
            self.not_tested.append(
                f"To limit the request rate, {service} has no clients in {', '.join(omitted)}."
            )
        return tuple(
            DrillClientLocality(
                name=route.source.name,
                subnets=tuple(map(str, subnets.get(route.source.name) or subnets.get("", []))),
                sites_during=tuple(self._shares_during(service, route)),
            )
            for route in ranked[:limit]
        )

    def _sites(self, service: str) -> tuple[DrillSite, ...]:
        key, service_plan = ServiceKey.parse(service), self._plan.services[service]
        resource = self._fleet.services.get(key)
        if resource is None:
            return ()
        destinations = self._fleet.service_inputs(key).destinations_by_cluster
        checks = [check for check in service_checks(self._world, resource) if check.check]
        taking_over, losing_traffic = self._taking_over(service), self._losing_traffic(service)
        sites = []
        for name, cluster in service_plan.clusters.items():
            gateways = [] if cluster.has_targets else self._plan.clusters[name].gateways
            in_rotation = [gateway for gateway in gateways if gateway.name in cluster.public_gateways]
            answered = _unique(
                cluster.addresses or cluster.cnames or _flatten(gateway.addresses for gateway in in_rotation)
            )
            known = (
                [target.address_or_cname for target in destinations[name].all] if name in destinations else []
            )
            ports = [
                check.port
                for check in checks
                if check.cluster == name and check.port and not check.is_redirected
            ]
            ports += [gateway.ports.public for gateway in in_rotation]
            targets = [target for target in resource.spec.targets or () if target.cluster == name]
            dialled = {check.address_or_host_name for check in checks if check.cluster == name}
            sites.append(
                DrillSite(
                    cluster=name,
                    addresses=_unique(
                        [*answered, *known, *_flatten(gateway.addresses for gateway in gateways)]
                    ),
                    answered=answered,
                    checked_ports=tuple(sorted(set(ports))),
                    unchecked=_unique(each.name for each in targets if each.name not in dialled),
                    hosts=service_plan.hosts if name in taking_over else (),
                    lab_ports={
                        address: gateway.ports.public
                        for gateway in gateways
                        for address in filter(is_address, gateway.addresses)
                        if ip_address(address).is_loopback and not gateway.is_foreign
                    },
                    takes_over=name in taking_over,
                    loses_traffic=name in losing_traffic,
                    is_closed=bool(service_plan.active and service_plan.active.cluster != name),
                )
            )
        return tuple(sites)

    def _name_servers(self, resource: DnsZone) -> Iterator[DrillNameServer]:
        """Yield the servers of the NS records, and then gtm's own nodes."""
        nodes = [
            (name, host, port)
            for name, heartbeat in sorted(self._world.heartbeats.items())
            for host, port in heartbeat.dns_listeners or ()
        ]
        # As for a drain, nodes on loopback are a trial, which must not query the zone's real servers.
        is_trial = bool(nodes) and all(ip_address(host).is_loopback for _, host, _ in nodes)
        notified = (
            [peer.host_and_port for peer in resource.spec.transfer.notify] if resource.spec.transfer else []
        )
        for name, glue in _ns_records(resource):
            addresses = tuple(address for address in glue if not is_trial or ip_address(address).is_loopback)
            if is_trial and not addresses:
                self.not_tested.append(
                    f"The name server {name} was not asked: gtm serves DNS only on loopback."
                )
                continue
            # NS records have no port. A server listens on port 53, or on the same port as gtm's nodes.
            ports = [] if is_trial else [_DNS_PORT]
            ports += [port for host, port in notified if host in addresses]
            ports += [port for _, host, port in nodes if host in addresses] or [port for _, _, port in nodes]
            yield DrillNameServer(name=name, addresses=addresses, ports=tuple(dict.fromkeys(ports)))
        for name, host, port in nodes:
            address = "127.0.0.1" if ip_address(host).is_unspecified else host
            yield DrillNameServer(name=name, addresses=(address,), ports=(port,), is_fallback=True)


@lru_cache(maxsize=1)
def _subnets(localities: ClientLocalities) -> Mapping[str, Sequence[IPv4Network | IPv6Network]]:
    """Cached, because this reads all intervals of a GeoIP file."""
    return subnets_by_locality(localities, _SUBNETS_PER_LOCALITY)


def _ns_records(resource: DnsZone) -> Iterator[tuple[str, Sequence[str]]]:
    """Yield each name server's name, and its addresses if the zone has them."""
    try:
        zone = zone_from_document(resource)
    except ZoneError:
        return
    for name in zone.records[zone.key][RRType.NS].rdatas:
        sets = zone.records.get(name.lower(), {})
        glue = [rdata for rtype in (RRType.A, RRType.AAAA) if rtype in sets for rdata in sets[rtype].rdatas]
        yield name_to_text(name).lower().removesuffix("."), [str(ip_address(rdata)) for rdata in glue]


def _flatten(groups: Iterable[Iterable[str]]) -> list[str]:
    return [value for group in groups for value in group]


def _unique(values: Iterable[str]) -> tuple[str, ...]:
    return tuple(dict.fromkeys(value for value in values if value))
