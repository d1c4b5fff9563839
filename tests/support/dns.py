# SPDX-License-Identifier: Apache-2.0
"""Fixtures for DNS tests: a zone with every kind of name, a plan with two clusters, and a client map."""

from ipaddress import ip_address
from typing import Any

import dns.edns
import dns.message
import dns.name
import dns.rdatatype

from gtm.dns.answer import answer
from gtm.dns.answer_table.table import AnswerTable
from gtm.dns.table import compile_table
from gtm.dns.zone import parse_zone
from gtm.model.document import ClientMapSpec
from gtm.model.ids import Position
from gtm.model.plan import (
    ClusterVerdict,
    Liveness,
    Route,
    RoutingPlan,
    ServiceCluster,
    ServicePlan,
    Source,
    SourceKind,
    Target,
)
from gtm.model.reason import Because, Reason
from gtm.model.report import Gateway, GatewayPorts

CLIENT = ip_address("198.51.100.7")

ZONE = """\
$TTL 1h
@            IN SOA ns1 hostmaster 7 2h 1h 4w 30
             NS   ns1
             NS   ns2
             MX   10 mail
ns1          A    192.0.2.53
ns2          AAAA 2001:db8::53
mail         A    192.0.2.25
             AAAA 2001:db8::25
www      300 A    192.0.2.80
         300 A    192.0.2.81
alias        CNAME www
chain        CNAME alias
gone         CNAME missing
away         CNAME www.elsewhere.test.
loop1        CNAME loop2
loop2        CNAME loop1
steeredalias CNAME web.shop
*.wild       TXT  "wild"
host.wild    A    192.0.2.90
a.b.ent      TXT  "deep"
f.*.w2       TXT  "below a wildcard"
_sip._tcp    SRV  0 5 5060 mail
svc          HTTPS 1 . alpn="h2,h3"
caa          CAA  0 issue "ca.test"
child        NS   ns.child
             DS   1 13 2 00112233445566778899AABBCCDDEEFF00112233445566778899AABBCCDDEEFF
ns.child     A    192.0.2.99
other        NS   ns.elsewhere.test.
dn           DNAME target
x.target     A    192.0.2.70
odd          TYPE1000 \\# 3 010203
big          TXT  {big}
""".format(big=" ".join(f'"{chr(97 + i) * 200}"' for i in range(8)))

CLIENT_MAP = ClientMapSpec.model_validate(
    {
        "default": "west",
        "localities": [
            {"name": "east", "locality": {"region": "eu"}, "cidrs": ["10.0.0.0/8", "2001:db8:e::/48"]},
            {"name": "west", "locality": {"region": "us"}, "cidrs": ["10.64.0.0/16"]},
        ],
    }
)


def gateways(*entries: tuple[str, tuple[str, ...]]) -> ClusterVerdict:
    """Return the verdict of a cluster that is in rotation with these gateways."""
    names = tuple(name for name, _ in entries)
    return ClusterVerdict(
        liveness=Liveness.FRESH,
        active=True,
        gateways=tuple(
            Gateway(name=name, addresses=addresses, ports=GatewayPorts(ingress=15443, public=8443))
            for name, addresses in entries
        ),
        ingress_gateways=names,
        public_gateways=names,
    )


def route(locality: str, outcome: Because | None = None, /, **weights: int) -> Route:
    """A client route with these weights."""
    return Route(
        source=Source(SourceKind.CLIENTS, locality),
        targets=tuple(
            Target(cluster=cluster, weight=weight, because=Because(Reason.WEIGHTED))
            for cluster, weight in weights.items()
        ),
        outcome=outcome,
    )


CLUSTERS = {
    "eu": gateways(("eu-1", ("203.0.113.1", "2001:db8:1::1")), ("eu-2", ("203.0.113.2",))),
    "us": gateways(("us-1", ("203.0.113.11",))),
}


def service(
    *routes: Route, hosts: tuple[str, ...] = ("web.shop.example.com",), **fields: object
) -> ServicePlan:
    """A service exported by both clusters."""
    return ServicePlan(
        hosts=hosts,
        routes=routes,
        clusters={
            "eu": ServiceCluster(total=2, healthy=2, public_gateways=("eu-1", "eu-2")),
            "us": ServiceCluster(total=1, healthy=1, public_gateways=("us-1",)),
        },
        ttl_s=20,
        **fields,  # type: ignore[arg-type]
    )


def plan(revision: int = 5, **services: ServicePlan) -> RoutingPlan:
    """A plan over both clusters; keyword `web` is service shop/web."""
    service_plans = services or {
        "web": service(route("east", eu=60, us=40), route("west", us=100)),
        "down": service(route("east"), route("west"), hosts=("down.shop.example.com",)),
    }
    return RoutingPlan(
        position=Position(1, revision),
        plan_time=100.0,
        services={f"shop/{name}": service_plan for name, service_plan in service_plans.items()},
        clusters=CLUSTERS,
    )


def table(routing: RoutingPlan | None = None) -> AnswerTable:
    """Compile the zone and the plan into an answer table."""
    return compile_table([parse_zone(ZONE, "example.com")], routing or plan(), CLIENT_MAP)


def ask(
    answers: AnswerTable,
    name: str,
    rtype: str = "A",
    *,
    client: str = str(CLIENT),
    transport: str = "udp",
    draw: int = 0,
    **options: Any,
) -> dns.message.Message:
    """Build a query with dnspython, answer it, and parse the response with dnspython."""
    options.setdefault("use_edns", -1)
    query = dns.message.make_query(name, rtype, **options)
    wire = answer(query.to_wire(), ip_address(client), answers, transport=transport, draw=draw)
    assert wire is not None
    reply = dns.message.from_wire(wire, ignore_trailing=False)
    assert query.is_response(reply) or reply.question == []
    return reply


def addresses(reply: dns.message.Message) -> list[str]:
    """Return the records of the last RRset in the answer section as text, in order."""
    return [rdata.to_text() for rdata in reply.answer[-1]] if reply.answer else []
