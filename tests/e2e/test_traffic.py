# SPDX-License-Identifier: Apache-2.0
"""Where DNS queries and requests go: shares, localities, a zone failure, and admission at an ingress."""

import asyncio
import ssl
from collections import Counter
from pathlib import Path

import pytest

from gtm.identity.ca.authority import Authority, write_identity
from gtm.identity.spiffe_id import GATEWAY, SpiffeId
from gtm.lab.topology import ClusterLayout
from tests.e2e.world import CLIENTS, MARKS, World, eventually

pytestmark = MARKS

CHECKOUT = "checkout.shop.example.com"
WEB = "web.shop.example.com"


@pytest.mark.parametrize("locality", CLIENTS)
async def test_every_client_locality_gets_its_nearest_cluster(lab: World, locality: str) -> None:
    for node in (0, 1):
        assert lab.cluster_of(await lab.addresses(WEB, locality, node=node)) == locality


async def test_dns_query_prints_answers_traces_and_nxdomain(lab: World) -> None:
    node = lab.topology.dns_nodes[0].dns_address
    as_client = ("--client", CLIENTS["us"], "--server", node)
    table, traced, tcp, missing = await asyncio.gather(
        lab.gtm("dns", "query", WEB, *as_client),
        lab.gtm("dns", "query", CHECKOUT, *as_client, "--trace", "-o", "json"),
        lab.gtm("dns", "query", "shop.example.com", "SOA", "--server", node, "--tcp", "-o", "json"),
        lab.gtm("dns", "query", "nothing.shop.example.com", "--server", node),
    )
    address = lab.topology.cluster("us").gateways[0].address
    assert table.code == 0, table.err
    assert table.out.startswith("NOERROR")
    assert f"A     {address}" in table.out
    value = traced.json()
    assert value["scope"] == 24
    assert value["trace"]["locality"] == "us"
    assert value["trace"]["service"] == "shop/checkout"
    assert {share["cluster"]: share["weight"] for share in value["trace"]["shares"]} == {"eu": 3, "us": 2}
    assert tcp.json()["transport"] == "tcp"
    assert tcp.json()["answer"][0]["type"] == "SOA"
    assert missing.code == 1
    assert missing.out.startswith("NXDOMAIN")


async def test_dns_query_trace_names_the_client_locality_and_the_explain_command(lab: World) -> None:
    ran = await lab.gtm(
        *("dns", "query", WEB, "--client", f"{CLIENTS['ap']}/24", "--trace"),
        *("--server", lab.topology.dns_nodes[1].dns_address),
    )
    assert ran.code == 0, ran.err
    assert "is in client locality ap" in ran.out
    assert "why: gtm explain shop/web --from clients:ap" in ran.out
    assert "the node answered from another" not in ran.out


async def test_dns_shares_are_exact_over_whole_cycles(lab: World) -> None:
    async def whole_cycles() -> Counter[str] | None:
        before = await lab.settled()
        counts = Counter([lab.cluster_of(await lab.addresses(CHECKOUT, "us")) for _ in range(100)])
        after = await lab.settled()
        # Another table begins another cycle, so only an undisturbed run counts.
        return counts if before["digests"]["plan"] == after["digests"]["plan"] else None

    assert await eventually(whole_cycles, "a hundred answers from one table") == {"eu": 60, "us": 40}


async def test_gateway_shares_match_the_weights_over_a_thousand_requests(lab: World) -> None:
    async def a_thousand() -> Counter[str] | None:
        before = await lab.settled()
        counts = await lab.clusters_called("ap", "checkout.shop.global", 1000)
        after = await lab.settled()
        return counts if before["digests"]["plan"] == after["digests"]["plan"] else None

    counts = await eventually(a_thousand, "a thousand requests by one plan", timeout_s=90)
    assert set(counts) == {"eu", "us"}, counts
    assert counts["eu"] / 10 == pytest.approx(60, abs=3), counts


async def test_traffic_spills_over_and_then_fails_over_as_backends_die_zone_by_zone(lab: World) -> None:
    first, second = lab.topology.cluster("ap").backends
    await lab.settled()
    try:
        await lab.lab.processes.kill(first.name)
        await eventually(lambda: spilled(lab, "ap"), "what zone b can't carry goes elsewhere")
        await eventually(lambda: called(lab, {"ap b", "eu a", "eu b"}, 40), "and its requests do")
        await lab.lab.processes.kill(second.name)
        await eventually(lambda: called(lab, {"eu a", "eu b"}), "ap's gateway sends to eu")
        await eventually(lambda: answered(lab, "eu"), "DNS sends ap's clients to eu")
        assert "ap-gw-1" in (await lab.gtm("explain", "shop/web")).out
    finally:
        for backend in (first, second):
            await lab.lab.processes.restart(backend.name)
    await eventually(lambda: answered(lab, "ap"), "DNS sends ap's clients home")
    await eventually(lambda: called(lab, {"ap a", "ap b"}), "ap's gateway stays at home")


async def spilled(lab: World, cluster: str) -> bool:
    """Whether the cluster serves some, but not all, of its own callers' requests."""
    async with lab.api() as api:
        routes = (await api.get("plan"))["services"]["shop/web"]["routes"]
    targets = next(r["targets"] for r in routes if r["source"] == {"kind": "cluster", "name": cluster})
    return cluster in {target["cluster"] for target in targets} and len(targets) > 1


async def called(lab: World, expected: set[str], requests: int = 8) -> bool:
    return set(await lab.call("ap", "web.shop.global", requests)) == expected


async def answered(lab: World, cluster: str) -> bool:
    found = [await lab.addresses(WEB, "ap", node=node) for node in (0, 1) for _ in range(5)]
    return {lab.cluster_of(addresses) for addresses in found} == {cluster}


async def test_an_ingress_admits_only_known_gateways(lab: World, tmp_path: Path) -> None:
    eu, us = lab.topology.cluster("eu"), lab.topology.cluster("us")
    known = lab.lab.paths.identity("agent-us") / "gateway"
    assert await ready(lab, eu, known) == "HTTP/1.1 200 OK"
    assert await ready(lab, eu, None) != "HTTP/1.1 200 OK"
    # The right name of the right trust domain, from an authority of one's own.
    own = Authority.create(tmp_path / "authority", us.trust_domain)
    issued = own.issue(SpiffeId.of(us.trust_domain, GATEWAY, "us"), ttl_s=3600)
    forged = tmp_path / "forged"
    write_identity(forged, issued)
    assert await ready(lab, eu, forged) != "HTTP/1.1 200 OK"
    # An identity of the right authority that is no gateway's.
    with pytest.raises((OSError, EOFError)):
        await plain(eu)


async def ready(lab: World, cluster: ClusterLayout, identity: Path | None) -> str:
    """Return the status line from the cluster's first ingress, or the error."""
    gateway = cluster.gateways[0]
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False  # SPIFFE IDs stand in for host names
    context.load_verify_locations(lab.lab.paths.identity(f"agent-{cluster.name}") / "gateway" / "bundle.pem")
    if identity is not None:
        context.load_cert_chain(identity / "svid.pem", identity / "key.pem")
    try:
        async with asyncio.timeout(90):
            return await status_line(
                *await asyncio.open_connection(
                    gateway.address,
                    gateway.ingress_port,
                    ssl=context,
                    server_hostname=f"{cluster.name}.gateway.gtm.internal",
                )
            )
    except (OSError, EOFError) as error:
        return f"{type(error).__name__}: {error}"


async def plain(cluster: ClusterLayout) -> str:
    gateway = cluster.gateways[0]
    async with asyncio.timeout(90):
        return await status_line(*await asyncio.open_connection(gateway.address, gateway.ingress_port))


async def status_line(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> str:
    try:
        writer.write(b"GET /.gtm/ready HTTP/1.1\r\nHost: test\r\n\r\n")
        return (await reader.readuntil(b"\r\n")).decode().strip()
    finally:
        writer.transport.abort()
