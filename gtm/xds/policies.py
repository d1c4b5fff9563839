# SPDX-License-Identifier: Apache-2.0
"""From a world's documents to every service's policy. Pure.

Owns who has an authority or a port that several ask for, and what of all documents is put together for one
service, each of its ports by itself. Never makes a resource.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import NamedTuple

from gtm.model.document import (
    AuthorizationPolicy,
    Cluster,
    DestinationRule,
    Federation,
    Gateway,
    GlobalService,
    GRPCRoute,
    HTTPRoute,
    PeerAuthentication,
    ReferenceGrant,
    RequestAuthentication,
    ServiceEntry,
    TCPRoute,
    Telemetry,
    TLSRoute,
    VirtualService,
)
from gtm.model.document.destination import ConsistentHashPart
from gtm.model.document.index import Index
from gtm.model.document.istio import by_host, treatment_of
from gtm.model.document.mixer import MixerDocument
from gtm.model.ids import DocumentKey, ServiceKey
from gtm.model.limits import Limit
from gtm.model.security import ServiceSecurity
from gtm.model.traffic import ConnectionRule, HostRules
from gtm.model.world import World
from gtm.policy.connection_routes import connection_rules
from gtm.policy.connections import connection_security
from gtm.policy.delegation import put_together
from gtm.policy.directory import Directory, Routes, names_gateway, read_directory
from gtm.policy.egress_gateways import straightened
from gtm.policy.gateway_connections import routed_connections
from gtm.policy.gateway_routes import RouteDocument, route_rules
from gtm.policy.limits import limits_of
from gtm.policy.memo import Memo
from gtm.policy.mixer import Mixer, quota_limits, read_mixer
from gtm.policy.outside import outside_services
from gtm.policy.owners import owners_of
from gtm.policy.peer_authentication import open_ports
from gtm.policy.ports import port_owners, ports_lost, unnamed_sides
from gtm.policy.security import Targeting, by_target, entrance_security, is_for_entrance, security_of
from gtm.policy.shelf import Shelf
from gtm.policy.telemetry import Providers, read_providers, telemetry_of
from gtm.policy.traffic import host_rules, longest_waits
from gtm.xds.resources import names
from gtm.xds.resources.policy import ServicePolicy, read_policy

_OPEN = ServiceSecurity()


def count_gateways(world: World) -> int:
    """Gateways of all active clusters that count requests, as their profiles have them."""
    clusters = (
        (world.documents.get(DocumentKey("Cluster", "", name)), each) for name, each in world.profiles.items()
    )
    return sum(
        sum(not gateway.is_foreign for gateway in profile.gateways)
        for document, profile in clusters
        if isinstance(document, Cluster) and document.spec.state == "active"
    )


@dataclass(frozen=True, slots=True, eq=False)
class _Indexes:
    """Documents that pick services."""

    rules: Index[GlobalService, DestinationRule]
    access: Index[GlobalService, AuthorizationPolicy]
    tokens: Index[GlobalService, RequestAuthentication]
    peers: Index[GlobalService, PeerAuthentication]
    telemetries: Index[GlobalService, Telemetry]
    mixer: Mixer


class _Own(NamedTuple):
    """Those of them that pick one service."""

    rules: tuple[DestinationRule, ...]
    access: tuple[AuthorizationPolicy, ...]
    tokens: tuple[RequestAuthentication, ...]
    peers: tuple[PeerAuthentication, ...]
    telemetries: tuple[Telemetry, ...]
    quotas: tuple[Limit, ...]
    subsets: frozenset[str]


class _Shared(NamedTuple):
    """What holds for all services; `access` and `tokens` are for ingress gateways."""

    localities: tuple[str, ...]
    gateways: int
    providers: Providers
    partners: Sequence[Federation]
    access: Sequence[AuthorizationPolicy]
    tokens: Sequence[RequestAuthentication]


class _Routes(NamedTuple):
    """Documents that say where traffic goes, oldest first."""

    virtual: list[VirtualService]
    requests: list[RouteDocument]
    connections: list[TCPRoute | TLSRoute]
    doors: list[Gateway]
    grants: list[ReferenceGrant]


class _Routed(NamedTuple):
    """What all routes come to for one service; `ways` are by port."""

    traffic: tuple[HostRules, ...] = ()
    guests: tuple[str, ...] = ()
    strays: frozenset[str] = frozenset()
    ways: tuple[tuple[int, tuple[ConnectionRule, ...]], ...] = ()
    longest_s: float | None = None


class _Claims(NamedTuple):
    """By service the public hosts that it has, and gateways' ports that others have; and all that is lost."""

    public: dict[ServiceKey, tuple[str, ...]]
    taken: dict[ServiceKey, tuple[int, ...]]
    conflicts: list[str]


_UNROUTED = _Routed()


def read_policies(
    world: World, localities: tuple[str, ...] = (), memo: Memo | None = None
) -> tuple[list[ServicePolicy], list[str]]:
    """Every service's policy, sorted; and the hosts that two services claim.

    `memo` spares making anew what rests on the same documents as at the reading before.
    """
    memo, shelf = memo or Memo(), Shelf(world)
    documents = services_of(shelf, memo)
    claims = memo.call("", _read_claims, list(documents.values()))
    indexes, shared = _read_documents(world, shelf, localities, memo)
    own = {key: memo.call(key, _read_own, document, indexes) for key, document in documents.items()}
    subsets = {key: each.subsets for key, each in own.items()}
    routed = memo.within(_read_routes, _routes_of(shelf), list(documents.values()), claims.public, subsets)
    known = {
        key: memo.call(
            key,
            _policy,
            document,
            own[key],
            routed.get(key, _UNROUTED),
            shared,
            claims.public[key],
            claims.taken[key],
        )
        for key, document in documents.items()
    }
    return [_with_others(known[key], known, memo) for key in sorted(known)], sorted(claims.conflicts)


def _read_claims(documents: Sequence[GlobalService]) -> _Claims:
    """An authority may stand only once in a route configuration, else Envoy refuses all of it. Internal hosts
    go first, then the services from the oldest on, ties by name: the later claim is left out."""
    inner = {host: document for document in documents for host in document.inner_hosts}
    owners, listening, found = dict(inner), port_owners(documents), _Claims({}, {}, [])
    for document in documents:
        key, asked, hosts = document.service, document.spec.hosts, []
        for host in asked:
            owner = owners.setdefault(host, document)
            if owner is not document:
                found.conflicts.append(
                    f"GlobalService/{key}: hosts: {host} belongs to {owner.service} already; left out"
                )
            elif host not in inner:
                hosts.append(host)
        found.public[key], found.taken[key] = asked if len(hosts) == len(asked) else tuple(hosts), ()
        for _, port, first in ports_lost(document, listening) if listening else ():
            found.taken[key] += (port,)
            found.conflicts.append(
                f"GlobalService/{key}: gateways' port {port} belongs to {first} already; left out"
            )
    return found


def _read_documents(
    world: World, shelf: Shelf, localities: tuple[str, ...], memo: Memo
) -> tuple[_Indexes, _Shared]:
    access, entrance_access = memo.call("access", _guards, world.authorization_policies())
    tokens, entrance_tokens = memo.call("tokens", _guards, world.request_authentications())
    rules = memo.call("", by_host, world.destination_rules())
    peers = memo.call("peers", by_target, world.peer_authentications())
    telemetries = memo.call("telemetries", by_target, world.telemetries())
    mixer = memo.call("", read_mixer, shelf.of(MixerDocument))
    providers, partners = read_providers(world.telemetry_providers()), world.federations()
    gateways = count_gateways(world)
    return (
        memo.call("", _Indexes, rules, access, tokens, peers, telemetries, mixer),
        memo.call("", _Shared, localities, gateways, providers, partners, entrance_access, entrance_tokens),
    )


def _guards(documents: Sequence[Targeting]) -> tuple[Index[GlobalService, Targeting], list[Targeting]]:
    return by_target(documents), [each for each in documents if is_for_entrance(each)]


def _read_own(document: GlobalService, indexes: _Indexes) -> _Own:
    rules = indexes.rules.of(document)
    return _Own(
        rules=rules,
        access=indexes.access.of(document),
        tokens=indexes.tokens.of(document),
        peers=indexes.peers.of(document),
        telemetries=indexes.telemetries.of(document),
        quotas=quota_limits(document, indexes.mixer),
        subsets=frozenset(part.name for rule in rules for part in rule.spec.subsets or ()),
    )


def _policy(
    document: GlobalService,
    own: _Own,
    routed: _Routed,
    shared: _Shared,
    hosts: tuple[str, ...],
    taken: tuple[int, ...],
) -> ServicePolicy:
    limits = limits_of(document, shared.gateways, own.quotas)
    told = telemetry_of(own.telemetries, shared.providers, document)
    callers = tuple(caller for partner in shared.partners for caller in partner.callers_of(document.service))
    opened, ways = open_ports(document, own.peers), dict(routed.ways)

    def at_port(alone: GlobalService) -> ServicePolicy:
        port, policy = alone.spec.ports[0], read_policy(alone, hosts, shared.localities, taken)
        # Ingress gateways' policies hold whatever is behind them, all others for workloads of ours.
        ours, http = policy.outside is None, policy.speaks == "http"
        connects = ours and (not http or policy.passes)
        return replace(
            policy,
            further=port != document.spec.ports[0],
            unnamed=unnamed_sides(document, port),
            treatment=treatment_of(alone, own.rules),
            traffic=routed.traffic,
            guests=routed.guests,
            strays=routed.strays,
            ways=ways.get(port.port, ()),
            longest_s=routed.longest_s,
            limits=limits,
            telemetry=told,
            partners=callers,
            plaintext=port.port in opened,
            security=security_of(alone, own.access, own.tokens) if ours and http else _OPEN,
            entrance=entrance_security(alone, shared.access, shared.tokens) if http else _OPEN,
            connections=connection_security(alone, own.access) if connects else _OPEN,
        )

    first, *others = map(at_port, document.by_port())
    return replace(first, others=tuple(others)) if others else first


def _with_others(
    policy: ServicePolicy, known: Mapping[ServiceKey, ServicePolicy], memo: Memo
) -> ServicePolicy:
    if not policy.traffic:
        return policy
    rules = [rule for group in policy.traffic for rule in group.rules]
    keys = [way.service for rule in rules for way in rule.destinations if way.service is not None]
    keys += [copy.service for rule in rules for copy in rule.mirrors]
    return memo.call(policy.service, _leading, policy, *map(known.__getitem__, keys))


def _leading(policy: ServicePolicy, *reached: ServicePolicy) -> ServicePolicy:
    """The policy with what holds for other services that its rules lead to."""
    known = {each.service: each for each in reached}
    rules = [rule for group in policy.traffic for rule in group.rules]
    ways = {way.service for rule in rules for way in rule.destinations if way.service is not None}
    copies = {copy.service for rule in rules for copy in rule.mirrors}
    elsewhere, copied = (
        tuple((key, known[key].security) for key in sorted(keys) if known[key].security != _OPEN)
        for keys in (ways - {policy.service}, copies)
    )
    hashes = tuple(each for key in sorted(ways - {policy.service}) for each in _hashes(known[key]))
    patience = tuple(
        ((key, each.beyond), each.waits)
        for key in sorted(ways - {policy.service})
        for each in (known[key], *known[key].others)
        if any(each.waits != mine.waits for mine in (policy, *policy.others))
    )
    by_port = tuple(each for key in sorted(ways) if known[key].others for each in _by_port(known[key]))
    if not (elsewhere or copied or by_port or hashes or patience):
        return policy
    first, *others = (
        replace(each, elsewhere=elsewhere, copied=copied, by_port=by_port, hashes=hashes, patience=patience)
        for each in (policy, *policy.others)
    )
    return replace(first, others=tuple(others))


def _by_port(policy: ServicePolicy) -> Iterator[tuple[str, ServiceSecurity]]:
    """What holds for requests by EnvoyCluster, where a service's ports differ in that."""
    if any(each.security != policy.security for each in policy.others):
        for each in (policy, *policy.others):
            for subset in ("", *policy.subsets):
                yield names.egress_cluster(policy.service, subset, each.beyond), each.security


def _hashes(policy: ServicePolicy) -> Iterator[tuple[str, ConsistentHashPart]]:
    """What of a request picks a service's endpoints, by EnvoyCluster."""
    for each in (policy, *policy.others):
        for subset in ("", *policy.subsets):
            if (part := each.hash_on(subset)) is not None:
                yield names.egress_cluster(policy.service, subset, each.beyond), part


def services_of(shelf: Shelf, memo: Memo) -> Mapping[ServiceKey, GlobalService]:
    """All services, the oldest first, ties by name; behind them hosts outside all clusters, by their entries'
    age. Without rules' locality settings, which are for the plan alone."""
    services, entries = shelf.of(GlobalService), shelf.of(ServiceEntry)
    documents = {document.service: document for document in services}
    if not entries:
        return documents
    return {**documents, **memo.call("", outside_services, entries, services, shelf.of(DestinationRule))}


def _routes_of(shelf: Shelf) -> _Routes:
    return _Routes(
        shelf.of(VirtualService),
        shelf.of(HTTPRoute, GRPCRoute),
        shelf.of(TCPRoute, TLSRoute),
        shelf.of(Gateway),
        shelf.of(ReferenceGrant),
    )


def _read_routes(
    memo: Memo,
    found: _Routes,
    documents: Sequence[GlobalService],
    public: Mapping[ServiceKey, tuple[str, ...]],
    subsets: Mapping[ServiceKey, frozenset[str]],
) -> dict[ServiceKey, _Routed]:
    """What people's rules come to, by service."""
    written, routed, connected, doors, grants = found
    if not (written or routed or connected):
        return {}
    written, services = straightened(written, doors), {each.service: each for each in documents}
    virtual = [each.document for each in put_together(written)]
    # Only what names a Gateway brings hosts of its own.
    routes: list[Routes] = [*virtual, *routed]
    gated = [each for each in routes if names_gateway(each)]
    directory = memo.call("", read_directory, documents, public, subsets, doors, gated, grants)
    by_port = routed_connections(connected, directory, services) | connection_rules(
        written, directory, services
    )
    return _by_service(directory, _read_traffic(virtual, routed, directory, memo), by_port)


def _by_service(
    directory: Directory,
    traffic: Mapping[ServiceKey, tuple[HostRules, ...]],
    by_port: Mapping[tuple[ServiceKey, int], tuple[ConnectionRule, ...]],
) -> dict[ServiceKey, _Routed]:
    longest = longest_waits(traffic)
    ways: dict[ServiceKey, list[tuple[int, tuple[ConnectionRule, ...]]]] = {}
    for (key, port), rules in by_port.items():
        ways.setdefault(key, []).append((port, rules))
    guests: dict[ServiceKey, list[str]] = {}
    for host, home in sorted(directory.guests.items()):
        guests.setdefault(home, []).append(host)
    return {
        key: _Routed(
            traffic=traffic.get(key, ()),
            guests=tuple(guests.get(key, ())),
            strays=directory.strays.intersection(guests[key]) if key in guests else _UNROUTED.strays,
            ways=tuple(ways.get(key, ())),
            longest_s=longest.get(key),
        )
        for key in {*traffic, *guests, *ways, *longest}
    }


def _read_traffic(
    virtual: list[VirtualService], routed: list[RouteDocument], directory: Directory, memo: Memo
) -> dict[ServiceKey, tuple[HostRules, ...]]:
    owners = owners_of(virtual, directory)
    rules, others = host_rules(virtual, directory, owners, memo), route_rules(routed, directory, owners)
    # Clients come by Gateways, so what names one comes before a VirtualService that names none.
    return rules | {key: (*first, *rules.get(key, ())) for key, first in others.items()}
