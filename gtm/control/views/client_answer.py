# SPDX-License-Identifier: Apache-2.0
"""The DNS answer that one client address gets for a service, and the rule that located the client. Pure.

The locality and the records come from the table that the workers serve, so they also hold while that table
lags behind the plan or the GeoIP file. Only a process that does not serve the name shows the planned answer.
"""

from ipaddress import ip_address

import msgspec

from gtm.dns.answer_table.service_inputs import service_dns
from gtm.dns.answer_table.steering import SteeredSet
from gtm.dns.answer_table.table import AnswerTable
from gtm.dns.geo.client_map import describe_client_rule, locality_of_client
from gtm.dns.geo.ranges import IPAddress, unmapped
from gtm.dns.geo.record_layouts import GeoIpCodes
from gtm.dns.protocol.message import Rcode, RRType
from gtm.dns.protocol.name import name_from_text, name_to_text
from gtm.dns.responder.lookup import lookup
from gtm.dns.table import compile_table
from gtm.dns.zone import parse_zone
from gtm.model.certificate_routes import omissions, plan_of_host
from gtm.model.client_answer import AnswerRecords, ClientAnswer
from gtm.model.document import ClientMapSpec
from gtm.model.geography.site_orders import DEFAULT_CLIENTS
from gtm.model.ids import ServiceKey
from gtm.model.plan import RoutingPlan, Source, SourceKind
from gtm.model.world import World
from gtm.routing.simulation.certificates import ServiceInPlan, describe_failing_sites

_ADDRESS_TYPES = (RRType.A, RRType.AAAA)
_PLANNED_ZONE, _PLANNED_HOST = "invalid", "planned.invalid"
_PLANNED_NOTE = (
    "This process does not answer DNS queries for {host}, so this is the planned answer. "
    "The name servers may answer differently, for example until they have loaded the GeoIP file."
)


def client_answer(
    world: World,
    plan: RoutingPlan,
    key: ServiceKey,
    client: IPAddress,
    place: GeoIpCodes | None,
    served: AnswerTable | None,
) -> ClientAnswer:
    """Explain a client's answer. `place` is its entry in the GeoIP file, or None if that is unknown."""
    hosts = plan.services[str(key)].hosts
    host = next((name for name in hosts if served and _steered_sets(served, name, key)), None)
    client_map = world.client_map()
    locality, rule = _locate(client_map.spec if client_map else None, client, place, served if host else None)
    source = Source(SourceKind.CLIENTS, locality)
    if served is not None and host is not None:
        answers = [_records(served, host, rtype, client) for rtype in _ADDRESS_TYPES]
        ignores_subnets = not served.uses_ecs(_wire_name(host).lower())
        notes = (
            ["The zone ignores client subnets, so enter the resolver's address."] if ignores_subnets else []
        )
        if not ignores_subnets and served.localities.is_located_by_resolver(client):
            notes.append(
                "If a resolver sends this private address as a client subnet, its own address is used."
            )
    elif hosts:
        planned = _planned_table(world, plan, key, source)
        answers = [_records(planned, _PLANNED_HOST, rtype, client) for rtype in _ADDRESS_TYPES]
        notes = [_PLANNED_NOTE.format(host=hosts[0])]
    else:
        answers, notes = [], ["The service has no hosts, so it has no DNS answer."]
    service = ServiceInPlan(world, str(key), plan.services[str(key)])
    notes += [str(because) for _, _, because in omissions(service.plan)]
    notes += [text for _, text in describe_failing_sites(service)]
    return ClientAnswer(
        address=str(client),
        source=str(source),
        rule=rule,
        host=host or next(iter(hosts), ""),
        is_served=host is not None,
        answers=answers,
        notes=notes,
    )


def with_served_ttl(plan: RoutingPlan, key: ServiceKey, served: AnswerTable | None) -> RoutingPlan:
    """Return the plan with a service's served TTL if that is lower, as it is before a GeoIP file is read."""
    service = plan.services[str(key)]
    ttls = [steered.ttl for host in service.hosts if served for steered in _steered_sets(served, host, key)]
    if not ttls or max(ttls) >= service.ttl_s:
        return plan
    services = {**plan.services, str(key): msgspec.structs.replace(service, ttl_s=max(ttls))}
    return msgspec.structs.replace(plan, services=services)


def _locate(
    spec: ClientMapSpec | None, client: IPAddress, place: GeoIpCodes | None, served: AnswerTable | None
) -> tuple[str, str]:
    """Return the client's locality and the reason for it."""
    rule = describe_client_rule(spec, client, place)
    expected = locality_of_client(spec, client, place) if spec else DEFAULT_CLIENTS
    actual = (served.locate(client) or DEFAULT_CLIENTS) if served else expected
    if actual == expected:
        return actual, rule
    if spec is not None and spec.maxmind and place is None:
        return actual, f"the last table that was loaded from {spec.maxmind} locates it there"
    return actual, (
        f"DNS has not loaded the current client map or GeoIP file, which would put it in {expected}: {rule}"
    )


def _wire_name(host: str) -> bytes:
    return name_from_text(host + ".")


def _steered_sets(table: AnswerTable, host: str, key: ServiceKey) -> list[SteeredSet]:
    """Return the table's sets of this service for a host. An older service may own the same host."""
    name = _wire_name(host).lower()
    zone = table.find_zone(name)
    node = zone.nodes.get(name) if zone else None
    steered_sets = (table.steered(node, rtype) for rtype in _ADDRESS_TYPES) if node else ()
    return [steered for steered in steered_sets if steered and steered.service == str(key)]


def _planned_table(world: World, plan: RoutingPlan, key: ServiceKey, source: Source) -> AnswerTable:
    """Compile one route into an empty zone. The real zones and client map could take seconds to compile."""
    service = plan_of_host(plan.services[str(key)], plan.services[str(key)].hosts[0])
    route = service.route(source)
    routes = (route,) if route else service.routes
    services = {str(key): msgspec.structs.replace(service, hosts=(_PLANNED_HOST,), routes=routes)}
    zone = parse_zone("@ 60 SOA ns.test. hostmaster.test. 1 60 60 60 60\n@ 60 NS ns.test.\n", _PLANNED_ZONE)
    return compile_table(
        [zone],
        msgspec.structs.replace(plan, services=services),
        services=service_dns([world.global_services()[key]]),
    )


def _records(table: AnswerTable, host: str, rtype: RRType, client: IPAddress) -> AnswerRecords:
    """Look up each variant of the answer, as the workers do."""
    if table.not_ready:
        return AnswerRecords(type=rtype.name, rcode=Rcode.SERVFAIL.name, ttl_s=None, records=[], varies=False)
    question = (table, _wire_name(host), rtype, table.localities.locate(client))
    first = lookup(*question, 0, client=unmapped(client))
    variants = {
        frozenset(
            name_to_text(rdata) if rrset.rtype == RRType.CNAME else str(ip_address(rdata))
            for rrset in lookup(*question, draw, client=unmapped(client)).answer
            if rrset.rtype in (rtype, RRType.CNAME)
            for rdata in rrset.rdatas
        )
        for draw in first.cycle(table).draw_by_variant
    }
    return AnswerRecords(
        type=rtype.name,
        rcode=first.rcode.name,
        ttl_s=min((rrset.ttl for rrset in first.answer), default=None),
        records=sorted({record for variant in variants for record in variant}),
        varies=len(variants) > 1,
    )
