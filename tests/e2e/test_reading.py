# SPDX-License-Identifier: Apache-2.0
"""The read-only commands, against the running lab."""

import asyncio
import json
from typing import Any

import aiohttp
import pytest
import pytest_asyncio
import yaml

from tests.e2e.world import MARKS, World, eventually
from tests.support.command import interrupt

pytestmark = MARKS

SHOWING = [
    ["status"],
    ["clusters"],
    ["services"],
    ["witnesses"],
    ["explain", "shop/web"],
    ["whatif", "--without", "eu"],
    ["get"],
    ["xds", "status"],
    ["override", "list"],
]


@pytest_asyncio.fixture(loop_scope="session")
async def calm(lab: World) -> World:
    """The lab once it has settled, its gateways are synced, and no recent change shortens a TTL."""
    await lab.settled()
    await eventually(lambda: has_long_ttls(lab), "TTLs are what they are in quiet times")
    await eventually(lambda: synced(lab), "every gateway holds all it is to hold", timeout_s=90)
    return lab


async def has_long_ttls(lab: World) -> bool:
    async with lab.api() as api:
        return all(row["ttl_s"] == 3 for row in await api.get("services"))


async def synced(lab: World) -> bool:
    async with lab.api() as api:
        return all(row["state"] == "SYNCED" for row in await api.get("gateways"))


@pytest.mark.parametrize("words", SHOWING, ids=" ".join)
async def test_json_and_yaml_output_have_the_same_top_level_type(calm: World, words: list[str]) -> None:
    as_json, as_yaml = await asyncio.gather(
        calm.gtm(*words, "-o", "json"), calm.gtm(*words, environment={"GTM_OUTPUT": "yaml"})
    )
    assert (as_json.code, as_json.err) == (0, "")
    shape = type(as_json.json())
    assert isinstance(yaml.safe_load(as_yaml.out), shape)


async def test_status_fits_80_columns(calm: World) -> None:
    async def settled_status():
        """Even an idle manager is "settling" for the moment in which it plans a tick."""
        ran = await calm.gtm("status", environment={"COLUMNS": "80"})
        assert ran.code == 0, ran.out + ran.err
        return None if "  settling  " in ran.out else ran

    ran = await eventually(settled_status, "the manager is between two planning cycles")
    lines = ran.out.splitlines()
    assert "settled  etcd ok" in lines[0]
    assert max(map(len, lines)) <= 80
    for name in ("eu", "us", "ap"):
        assert any(line.startswith(name) and "FRESH" in line for line in lines)
    assert ran.out.count("SYNCED") == 4, ran.out
    assert "\x1b" not in ran.out


async def test_clusters_services_witnesses_and_xds_status_print_their_tables(calm: World) -> None:
    clusters, services, witnesses, gateways = await asyncio.gather(
        *(calm.gtm(*words) for words in (["clusters"], ["services"], ["witnesses"], ["xds", "status"]))
    )
    assert "2/2 in rotation  8/8 healthy" in clusters.out
    assert "shop/checkout  clients:ap  eu:60 us:40  ap         3 s" in services.out
    assert len(witnesses.out.splitlines()) == 1 + 7
    assert gateways.out.count("SYNCED") == 4


async def test_explain_gives_the_reason_and_indents_wrapped_lines(calm: World) -> None:
    one, by_client = await asyncio.gather(
        calm.gtm("explain", "shop/web", "--from", "eu", environment={"COLUMNS": "80"}),
        calm.gtm("explain", "shop/checkout", "--client", "198.51.100.9", "-o", "json"),
    )
    assert one.code == 0
    lines = one.out.splitlines()
    assert "from cluster:eu" in lines
    assert any(line.startswith("share") and "100 %: eu is the local cluster" in line for line in lines)
    continued = [line for line in lines if line.startswith(" ")]
    assert continued
    assert all(line.startswith(" " * 13) for line in continued)
    sources = {line["source"] for line in by_client.json() if line.get("source")}
    assert sources == {"clients:us"}


@pytest.mark.parametrize(
    ("words", "told"),
    [
        (["explain", "shop/web", "--from", "mars"], "known: clients:ap"),
        (["explain", "shop/nothing"], "shop/nothing: there is no such service"),
        (["explain", "shop/web", "--client", "no-address"], "--client: "),
        (["explain", "shop/web/http"], "namespace/name"),
        (["whatif", "--without", "mars"], "known: ap, eu, us"),
        (["whatif", "--each", "--drain", "eu"], "--each: cannot be combined"),
        (["get", "Service"], "known: Cluster, Witness"),
        (["get", "GlobalService", "shop/nothing"], "there is no such resource"),
        (["drain", "mars", "--reason", "test"], "known: ap, eu, us"),
        (["drain", "us", "--reason", "test", "--service", "shop/no"], "shop/no: there is no such service"),
        (["undrain", "eu"], "override is set"),
        (["confirm", "--reason", "test"], "no deletion is pending"),
    ],
    ids=lambda value: " ".join(value) if isinstance(value, list) else "",
)
async def test_a_command_that_cannot_run_prints_an_error_without_a_traceback(
    lab: World, words: list[str], told: str
) -> None:
    ran = await lab.gtm(*words)
    assert ran.code in (2, 3)
    assert ran.out == ""
    assert told in ran.err
    assert ran.err.startswith("gtm: ")
    assert "Traceback" not in ran.err


async def test_whatif_forecasts_a_drain_without_applying_it(calm: World) -> None:
    drained, each = await asyncio.gather(
        calm.gtm("whatif", "--drain", "us", "-o", "json"), calm.gtm("whatif", "--each")
    )
    changes = drained.json()["shares"]
    expected = {"service": "shop/web", "source": "clients:us", "cluster": "us", "before": 100, "after": 0}
    assert any(expected.items() <= change.items() for change in changes)
    assert each.code == 0
    assert {line.split()[0] for line in each.out.splitlines()[1:4]} == {"ap", "eu", "us"}
    assert "us" not in {row["cluster"] for row in await in_force(calm)}


async def in_force(lab: World) -> list[dict[str, Any]]:
    rows = (await lab.gtm("override", "list", "-o", "json")).json()
    return [row for row in rows if row["remaining_s"] != 0]


async def test_status_watch_prints_until_ctrl_c(calm: World) -> None:
    process = await calm.gtm.start("status", "--watch", "-o", "json")
    assert process.stdout is not None
    async with asyncio.timeout(60):
        states = [json.loads(await process.stdout.readline()) for _ in range(3)]
    assert {state["name"] for state in states} == {"manager-1"}
    ran = await interrupt(process)
    assert ran.code == 130
    assert "Traceback" not in ran.err


async def test_replicas_agree_on_the_plan_the_dns_table_and_the_assignments(lab: World) -> None:
    async def equal() -> list[dict[str, Any]] | None:
        found = await lab.statuses()
        digests = [status["digests"] for status in found]
        managers, nodes = digests[:2], digests[2:]
        alike = (
            len({one["plan"] for one in digests}) == 1
            and managers[0]["assignments"] == managers[1]["assignments"]
            and nodes[0]["table"] == nodes[1]["table"]
        )
        return found if alike and all(status["settled"] for status in found) else None

    statuses = await eventually(equal, "equal digests on both managers and both DNS nodes")
    assert set(statuses[0]["digests"]["assignments"]) == {"eu", "us", "ap"}
    assert statuses[2]["digests"]["table"]


async def test_managers_and_dns_nodes_serve_health_and_metrics_and_agents_serve_metrics(lab: World) -> None:
    nodes = [*lab.topology.managers, *lab.topology.dns_nodes]
    async with aiohttp.ClientSession() as session:
        for node in nodes:
            for path, words in (("healthz", "ok"), ("readyz", "serving"), ("metrics", "gtm_planner_cycles")):
                async with session.get(f"http://{node.health_address}/{path}") as response:
                    assert response.status == 200
                    assert words in await response.text()
            async with session.get(f"http://{node.health_address}/api/v1/status") as response:
                assert response.status == 404  # the API itself asks for a certificate
        for cluster in lab.topology.clusters:
            async with session.get(f"http://{cluster.agent_api_address}/metrics") as response:
                assert response.status == 200
                assert "gtm_" in await response.text()


async def test_no_secret_is_printed(lab: World) -> None:
    config = lab.lab.paths.config("manager-1")
    shown, checked, identity, read = await asyncio.gather(
        lab.gtm("config", "show", str(config)),
        lab.gtm("config", "check", str(config)),
        lab.gtm("ca", "show", str(lab.lab.paths.operator)),
        lab.gtm("get", "-o", "yaml"),
    )
    assert [ran.code for ran in (shown, checked, identity, read)] == [0, 0, 0, 0]
    key = (lab.lab.paths.identity("manager-1") / "key.pem").read_text().splitlines()[1]
    assert not any(key in ran.out or "PRIVATE KEY" in ran.out for ran in (shown, checked, identity, read))
    assert "operator/lab" in identity.out
