# SPDX-License-Identifier: Apache-2.0
"""Steering compared with gdnsd: weights, failover, client subnets, scopes and TTLs.

gdnsd makes its own decisions, while gtm follows a plan. Each test therefore configures gdnsd's plugins and
forced states to match a plan, and compares the responses. GTM_DNS_SEED sets the random seed, and
GTM_DNS_SUBNETS the number of queries.

Known differences:
- Weights: if less than half of the weight is up, gdnsd treats all of it as up. In gtm, the plan decides that.
- Shares: gdnsd picks at random for each query. gtm steps through a cycle with the exact shares.
- All down: gdnsd's simplefo returns only the primary. A service that fails open offers every cluster.
- IPv6 scopes: gdnsd keeps IPv4 in the same tree, so its neighbouring prefixes are narrower. Clients get the
  same answers.
- Unlisted private subnets: gtm locates the resolver instead, so both maps list those networks.
"""

import math
import os
import random
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from ipaddress import IPv4Network, IPv6Network, ip_address, ip_network
from pathlib import Path

import dns.edns
import dns.message
import msgspec
import pytest

from gtm.dns.answer import answer
from gtm.dns.answer_table.table import AnswerTable
from gtm.dns.geo.client_map import _PRIVATE_NETWORKS
from gtm.dns.table import compile_table
from gtm.dns.zone import parse_zone
from gtm.model.document import ClientMapSpec
from gtm.model.plan import ServiceCluster, ServicePlan
from gtm.model.reason import Because, Reason
from tests.conformance.peers import ask_all, gdnsd, installed
from tests.support.dns import CLIENT, gateways, plan, route

pytestmark = [
    pytest.mark.integration,
    pytest.mark.skipif(not installed("gdnsd"), reason="gdnsd is not installed (apt-get install gdnsd)"),
]

SEED = int(os.environ.get("GTM_DNS_SEED", "7871"))
SUBNETS = int(os.environ.get("GTM_DNS_SUBNETS", "1500"))
DRAWS = 4000
HEAD = "@ 3600 SOA ns1 admin 1 7200 600 604800 30\n@ 3600 NS ns1\nns1 3600 A 192.0.2.53\n"
ADDRESS = {"ap": "203.0.113.21", "eu": "203.0.113.1", "us": "203.0.113.11"}
WEIGHTS = {"ap": 15, "eu": 60, "us": 25}
TTL = 40


@dataclass(frozen=True)
class Given:
    """What one server answers: addresses in order, TTL, scope (None = no client subnet in the response)."""

    addresses: tuple[str, ...]
    ttl: int | None
    scope: int | None
    flags: int
    rcode: int

    @classmethod
    def read(cls, wire: bytes | None) -> Given:
        assert wire is not None
        reply = dns.message.from_wire(wire)
        scopes = [option.scopelen for option in reply.options if isinstance(option, dns.edns.ECSOption)]
        return cls(
            addresses=tuple(item.to_text() for rrset in reply.answer for item in rrset),
            ttl=reply.answer[0].ttl if reply.answer else None,
            scope=scopes[0] if scopes else None,
            flags=int(reply.flags),
            rcode=reply.rcode(),
        )


def decided(host: str, weights: dict[str, int], outcome: Because | None = None) -> ServicePlan:
    return ServicePlan(
        hosts=(host,),
        routes=(route("", outcome, **weights),),
        clusters={name: ServiceCluster(total=1, healthy=1, public_gateways=("gw",)) for name in ADDRESS},
        ttl_s=TTL,
    )


def table(client_map: ClientMapSpec | None = None, **services: ServicePlan) -> AnswerTable:
    routing = plan(**services)
    clusters = {name: gateways(("gw", (address,))) for name, address in ADDRESS.items()}
    routing = msgspec.structs.replace(routing, clusters=clusters)
    return compile_table([parse_zone(HEAD, "gslb.test")], routing, client_map)


def question(name: str, subnet: IPv4Network | IPv6Network | None = None) -> bytes:
    options: list[dns.edns.Option] = []
    if subnet is not None:
        options = [dns.edns.ECSOption(str(subnet.network_address), subnet.prefixlen)]
    return dns.message.make_query(
        f"{name}.gslb.test", "A", flags=0, use_edns=0, payload=1232, options=options
    ).to_wire()


def weighted_config() -> str:
    entries = ", ".join(f"{name} => [ {ADDRESS[name]}, {weight} ]" for name, weight in WEIGHTS.items())
    options = "multi => false, service_types => [ up ]"
    return f"plugins => {{ weighted => {{ {options}, web => {{ {entries} }} }} }}\n"


def shares_of(replies: list[Given]) -> Counter[str]:
    return Counter(address for reply in replies for address in reply.addresses)


@pytest.mark.parametrize("down", [(), ("us",)], ids=["all up", "one down"])
def test_weighted_shares_match_gdnsd(tmp_path: Path, down: tuple[str, ...]) -> None:
    """gdnsd's shares are within six standard deviations of the weights, and gtm's are exact."""
    weights = {name: weight for name, weight in WEIGHTS.items() if name not in down}
    states = "".join(f"{ADDRESS[name]}/up => DOWN/{TTL}\n" for name in down)
    zone = HEAD + f"web {TTL} DYNA weighted!web\n"
    asked = [question("web")] * DRAWS
    with gdnsd(weighted_config(), {"gslb.test": zone}, states, tmp_path / "gdnsd") as port:
        theirs = [Given.read(wire) for wire in ask_all(port, asked)]
    answers = table(web=decided("web.gslb.test", weights))
    ours = [Given.read(answer(query, CLIENT, answers, draw=draw)) for draw, query in enumerate(asked)]
    total = sum(weights.values())
    assert set(shares_of(theirs)) == set(shares_of(ours)) == {ADDRESS[name] for name in weights}
    for name, weight in weights.items():
        share = weight / total
        assert shares_of(ours)[ADDRESS[name]] == pytest.approx(DRAWS * share, abs=1)
        spread = math.sqrt(DRAWS * share * (1 - share))
        assert abs(shares_of(theirs)[ADDRESS[name]] - DRAWS * share) < 6 * spread
    assert {(reply.ttl, reply.flags, reply.rcode, len(reply.addresses)) for reply in theirs} == {
        (reply.ttl, reply.flags, reply.rcode, len(reply.addresses)) for reply in ours
    }


@pytest.mark.parametrize("down", [(), ("eu",), ("us",), ("eu", "us")], ids=["none", "first", "second", "all"])
def test_failover_answers_match_gdnsd(tmp_path: Path, down: tuple[str, ...]) -> None:
    """Both return the first healthy address. If none is healthy, both still answer, with the same TTL."""
    config = (
        f"plugins => {{ simplefo => {{ web => {{ service_types => [ up ], primary => {ADDRESS['eu']}, "
        f"secondary => {ADDRESS['us']} }} }} }}\n"
    )
    states = "".join(f"{ADDRESS[name]}/up => DOWN/{TTL}\n" for name in down)
    with gdnsd(
        config, {"gslb.test": HEAD + f"web {TTL} DYNA simplefo!web\n"}, states, tmp_path / "g"
    ) as port:
        (theirs,) = map(Given.read, ask_all(port, [question("web")]))
    up = [name for name in ("eu", "us") if name not in down]
    open_to_all = Because(Reason.FAIL_OPEN)
    web = decided("web.gslb.test", {up[0]: 1} if up else {"eu": 1, "us": 1}, None if up else open_to_all)
    ours = Given.read(answer(question("web"), CLIENT, table(web=web)))
    assert ours == theirs


def random_nets(rng: random.Random) -> dict[IPv4Network | IPv6Network, str]:
    """Client networks, nested ones among them, that belong to a cluster each."""
    found: dict[IPv4Network | IPv6Network, str] = {}
    for _ in range(60):
        length = rng.choice((4, 8, 9, 12, 16, 20, 24, 27, 32))
        found[IPv4Network((rng.getrandbits(32), length), strict=False)] = rng.choice(sorted(ADDRESS))
    for _ in range(40):
        length = rng.choice((20, 24, 32, 40, 48, 56, 64))
        address = (0x2 << 124) | (1 << 96 << 12) | rng.getrandbits(120)
        found[IPv6Network((address, length), strict=False)] = rng.choice(sorted(ADDRESS))
    reserved = [ip_network("2002::/16"), ip_network("2001::/32")]
    return {
        net: name
        for net, name in found.items()
        if net.version == 4 or not any(net.overlaps(other) for other in reserved)
    }


def asked_subnets(
    rng: random.Random, nets: list[IPv4Network | IPv6Network]
) -> Iterator[IPv4Network | IPv6Network]:
    """At, beside and within the networks, and anywhere."""
    for _ in range(SUBNETS):
        near = rng.choice(nets)
        bits = near.max_prefixlen
        address = rng.choice(
            (
                int(near.network_address),
                int(near.broadcast_address),
                (int(near.broadcast_address) + 1) % (1 << bits),
                int(near.network_address) | rng.getrandbits(bits - near.prefixlen or 1) % (1 << bits),
                rng.getrandbits(bits) if near.version == 4 else (0x2A << 120) | rng.getrandbits(120),
            )
        )
        length = rng.choice((24, 24, 24, 32, 20) if near.version == 4 else (56, 48, 64, 128))
        yield type(near)((address, length), strict=False)


def geo_config(nets: dict[IPv4Network | IPv6Network, str]) -> str:
    orders = {name: ", ".join(sorted(ADDRESS, key=lambda other: (other != name, other))) for name in ADDRESS}
    listed = ", ".join(f"{net} => [ {orders[name]} ]" for net, name in nets.items())
    centers = ", ".join(f"{name} => {address}" for name, address in ADDRESS.items())
    return (
        f"plugins => {{ geoip => {{ maps => {{ m => {{ datacenters => [ {', '.join(ADDRESS)} ],\n"
        f" nets => {{ {listed} }} }} }},\n"
        f" resources => {{ web => {{ map => m, service_types => [ up ],\n"
        f" dcmap => {{ {centers} }} }} }} }} }}\n"
    )


def test_client_subnet_answers_and_scopes_match_gdnsd(tmp_path: Path) -> None:
    """Every subnet gets the same cluster, TTL and scope, but gtm's IPv6 scope may be wider."""
    rng = random.Random(SEED)
    nets = dict.fromkeys(
        (ip_network(net) for net in _PRIVATE_NETWORKS if net != "::1/128"), "ap"
    ) | random_nets(rng)
    subnets = list(asked_subnets(rng, list(nets)))
    asked = [question("web", subnet) for subnet in subnets]
    zone = HEAD + f"web {TTL} DYNA geoip!web\n"
    with gdnsd(geo_config(nets), {"gslb.test": zone}, "", tmp_path / "gdnsd") as port:
        theirs = [Given.read(wire) for wire in ask_all(port, asked)]
    spec = ClientMapSpec.model_validate(
        {
            "default": "ap",  # gdnsd's default is the first of its datacenters
            "localities": [
                {
                    "name": name,
                    "locality": {"region": name},
                    "cidrs": [str(net) for net, owner in nets.items() if owner == name],
                }
                for name in ADDRESS
            ],
        }
    )
    web = ServicePlan(
        hosts=("web.gslb.test",),
        routes=tuple(route(name, **{name: 1}) for name in ADDRESS),
        clusters={name: ServiceCluster(total=1, healthy=1, public_gateways=("gw",)) for name in ADDRESS},
        ttl_s=TTL,
    )
    answers = table(spec, web=web)
    differ = []
    for subnet, query, their in zip(subnets, asked, theirs, strict=True):
        our = Given.read(answer(query, ip_address("192.0.2.1"), answers))
        wider = subnet.version == 6 and (our.scope or 0) <= (their.scope or 0)
        same_scope = our.scope == their.scope or wider
        if not same_scope or (our.addresses, our.ttl, our.flags) != (their.addresses, their.ttl, their.flags):
            differ.append(f"{subnet}: gtm {our}, gdnsd {their}")
    assert not differ, f"seed {SEED}: {len(differ)} of {len(subnets)} differ:\n" + "\n".join(differ[:8])


def test_location_independent_answers_have_scope_0_as_in_gdnsd(tmp_path: Path) -> None:
    zone = HEAD + f"web {TTL} DYNA weighted!web\n"
    asked = [question(name, ip_network("198.51.100.0/24")) for name in ("ns1", "web", "missing")]
    with gdnsd(weighted_config(), {"gslb.test": zone}, "", tmp_path / "gdnsd") as port:
        theirs = [Given.read(wire) for wire in ask_all(port, asked)]
    answers = table(web=decided("web.gslb.test", WEIGHTS))
    ours = [Given.read(answer(query, CLIENT, answers)) for query in asked]
    assert [reply.scope for reply in theirs] == [0, 0, 0]
    assert [reply.scope for reply in ours] == [0, 0, 0]
    assert [reply.rcode for reply in ours] == [reply.rcode for reply in theirs]
