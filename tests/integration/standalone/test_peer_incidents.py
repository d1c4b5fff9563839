# SPDX-License-Identifier: Apache-2.0
"""Two `gtm up` peers report each other's silence and differences, and say which of them is speaking."""

import json
import shutil
import sys
from contextlib import AsyncExitStack

import pytest

from gtm.standalone.silent_peers import SILENT_PEERS_FILE
from tests.support.checked_servers import OK, Site
from tests.support.name_server_pair import EU, US, make_peers, node_pair, reload, resources
from tests.support.ports import free_port
from tests.support.secondaries import NODE_A, NODE_B, ORIGIN
from tests.support.waiting import until, until_answered
from tests.support.webhooks import Receiver, destination

pytestmark = pytest.mark.integration

WITH_SHORT_WAITS = """\
import runpy
from gtm.standalone.peers import _monitor
_monitor._INTERVAL_S, _monitor._SILENT_AFTER_S, _monitor._LASTING_AFTER_S = 0.3, 1.0, 1.0
runpy.run_module("gtm.cli.app", run_name="__main__")
"""


async def until_incidents(up, *expected):
    found = []

    async def matches():
        incidents = (await up.gtm("status", "-o", "json")).json()["incidents"]
        found[:] = sorted(each["summary"] for each in incidents if each["kind"].startswith("peer-"))
        return len(found) == len(expected) and all(map(str.startswith, found, expected, strict=False))

    try:
        await until_answered(matches, pause_s=0.3)
    except TimeoutError:
        pytest.fail(f"expected {expected}, but found {found}")


async def test_silence_and_differences_are_incidents_until_they_are_repaired(tmp_path):
    first, second = nodes = node_pair(tmp_path, resources(dnssec={}))
    make_peers(nodes)
    for up in nodes:
        up.program = (sys.executable, "-c", WITH_SHORT_WAITS)
        up.words += ["--dnssec-keys", str(up.directory / "keys")]
        assert (await up.gtm("dns", "keys", "generate", ORIGIN, "--keys", up.words[-1])).code == 0
    second.file.write_text(resources(dnssec={}, services=["www"]))
    peer, drain = f"peer {NODE_B}", ["drain", "eu", "--reason", "disk"]
    async with first.running():
        await until_incidents(first, peer)
        await first.gtm(*drain)
        async with second.running():
            await until_incidents(
                first,
                f"{peer} has other DNSSEC keys for shop.test",
                f"{peer} lacks GlobalService/shop/api",
                f"{peer} lacks the drain of eu",
            )
            status, doctor = await first.gtm("status"), await first.gtm("doctor")
            assert status.out.startswith(f"{NODE_A} ")
            assert "lacks the drain of eu" in doctor.out
            for ran in (status, doctor):
                assert (ran.code, "differs in resources, overrides, keys" in ran.out) == (1, True), ran
        await until_incidents(first, f"{peer} is silent: it refused the connection")
        shutil.rmtree(second.directory / "keys")
        shutil.copytree(first.directory / "keys", second.directory / "keys")
        second.file.write_text(first.file.read_text())
        async with second.running():
            assert (await second.gtm(*drain, "--for", "2h")).code == 0
            await until_incidents(first)
            status = (await first.gtm("status", "-o", "json")).json()
            assert status["name"] == "local"
            assert [(node["name"], node["dns"], node["state"]) for node in status["nodes"]] == [
                (NODE_A, [first.dns], "self"),
                (NODE_B, [second.dns], "synced"),
            ]


async def test_a_new_difference_rejects_a_drill_at_once_and_doctor_names_it(tmp_path):
    first, second = nodes = node_pair(tmp_path, resources(services=["www"]))
    make_peers(nodes)
    plan = ["drill", "plan", "--without", "eu", "-o", "json"]
    async with first.running(), second.running():
        assert (await first.gtm(*plan)).json()["refusals"] == []
        await reload(second, resources(us="127.0.38.9"))
        for words in (plan, ["drill", "run", "--without", "eu", "--yes"], ["doctor"]):
            ran = await first.gtm(*words)
            text = " ".join((ran.out + ran.err).split())
            assert ran.code == (1 if words == ["doctor"] else 3), ran
            assert "has GlobalService/shop/api, which this node lacks" in text
            assert "has another version of GlobalService/shop/www" in text
        assert "drill" not in (await second.gtm("audit")).out
        await reload(second, first.file.read_text())
        assert (await first.gtm(*plan)).json()["refusals"] == []


async def test_status_counts_an_incident_that_only_the_peer_has(tmp_path):
    first, second = nodes = node_pair(tmp_path, resources())
    make_peers(nodes)
    async with first.running(), second.running():
        second.file.write_text("kind: [")

        async def counts_it():
            return (await first.gtm("status", "-o", "json")).json()["nodes"][1]["open_incidents"] == 1

        await until_answered(counts_it, pause_s=0.3)
        ran = await first.gtm("status")
        assert "synced, 1 incident" in ran.out
        assert f"No incidents on this node. Run `gtm status` on {NODE_B}" in ran.out


async def test_no_loss_is_called_safe_unless_the_peer_would_fail_over_too(tmp_path):
    port, sites = free_port(), {EU: Site(), US: Site()}
    first, second = nodes = node_pair(tmp_path, resources(services=["www"], check_port=port))
    make_peers(nodes)

    async def output(*words):
        ran = await first.gtm(*words)
        return ran.code, " ".join(ran.out.split())

    async def until_recovery_status(expected):
        async def shows():
            return expected in (await output("recovery", "status"))[1]

        await until_answered(shows, pause_s=0.5)

    async def assert_unknown(reason):
        code, text = await output("recovery", "status")
        assert (code, "Can we lose eu now? unknown" in text, reason in text) == (1, True, True), text
        verdict = (await first.gtm("whatif", "--without", "eu", "-o", "json")).json()["verdict"]
        assert (verdict["result"], reason in verdict["summary"]) == ("unknown", True), verdict
        for words in (["whatif", "--each"], ["doctor"]):
            code, text = await output(*words)
            assert (code, reason in text) == (1, True), text

    async with AsyncExitStack() as stack:
        for address, site in sites.items():
            await stack.enter_async_context(site.running(address, port))
        await stack.enter_async_context(first.running())
        await assert_unknown(f"peer {NODE_B}")
        assert "No incidents\n" not in (await first.gtm("status")).out
        assert "the change would miss peer" in (await output("whatif", "--drain", "eu"))[1]
        async with second.running():
            await until_recovery_status("Can we lose eu now? yes")
            second.file.write_text("kind: [")
            await until_recovery_status("has the incident")
            await assert_unknown(f"peer {NODE_B} has the incident")
            second.file.write_text(first.file.read_text())
            await until_recovery_status("Can we lose eu now? yes")
        await assert_unknown(f"peer {NODE_B} is ")  # not responding, and then silent


async def test_each_nodes_notification_has_its_sender_and_the_checks_error(tmp_path):
    port, sites = free_port(), {EU: Site(), US: Site()}
    nodes = node_pair(tmp_path, resources(services=["www"], check_port=port))
    async with AsyncExitStack() as stack:
        receiver = await stack.enter_async_context(Receiver().running())
        destinations = [destination(tmp_path, receiver.url)]
        make_peers(nodes, f"notifications: {json.dumps({'destinations': destinations, 'group_wait': '1s'})}")
        for address, site in sites.items():
            await stack.enter_async_context(site.running(address, port))
        for up in nodes:
            await stack.enter_async_context(up.running())
        sites[EU].response = OK.replace(b"200 OK", b"503 Service Unavailable")
        await until(lambda: receiver.types().count("cluster.failover") == 2)
    messages = [event["data"] for event in receiver.accepted if event["type"] == "cluster.failover"]
    assert sorted(message["sender"] for message in messages) == [NODE_A, NODE_B]
    for message in messages:
        assert message["details"][0].startswith(f"{EU} fails its health check: ")
        assert "503" in message["details"][0]


async def test_a_dead_peer_stays_an_incident_across_a_replacement_until_it_responds(tmp_path):
    first, second = nodes = node_pair(tmp_path, resources())
    make_peers(nodes)
    first.program = (sys.executable, "-c", WITH_SHORT_WAITS)
    async with first.running():
        await until((first.state / SILENT_PEERS_FILE).exists)
        first.program = (sys.executable, "-c", WITH_SHORT_WAITS.replace("0.3, 1.0,", "0.3, 3600,"))
        await first.replace()
        status = await first.gtm("status")
        assert (status.code, "is silent" in status.out) == (1, True), status
        async with second.running():
            await until_incidents(first)
            await until(lambda: (first.state / SILENT_PEERS_FILE).read_text() == "{}")


async def test_a_zone_that_is_served_unsigned_is_an_incident_until_it_has_keys(tmp_path):
    up, _ = node_pair(tmp_path, resources(dnssec={}))
    (keys := tmp_path / "keys").mkdir()
    async with up.running("--dnssec-keys", str(keys)):
        status = await up.gtm("status", "-o", "json")
        assert (status.code, "serves it unsigned" in str(status.json()["incidents"])) == (1, True), status
        assert (await up.gtm("dns", "keys", "generate", ORIGIN, "--keys", str(keys))).code == 0

        async def is_signed():
            return "serves it unsigned" not in (await up.gtm("status", "-o", "json")).out

        await until_answered(is_signed, pause_s=0.3)
