# SPDX-License-Identifier: Apache-2.0
"""A drill on `gtm up` is rejected if its overrides cannot reach one of the zone's name servers."""

import pytest
import yaml

from gtm.dns.ipc.state_dir import COOKIE_FILE
from gtm.dns.table import compile_table
from gtm.dns.zone import zone_from_document
from gtm.policy.load import load_documents
from gtm.routing.compute import compute_plan
from gtm.standalone.drain_check._drills import DrillNameServerCheck
from gtm.standalone.drain_check.servers import PeerHosts
from tests.integration.dns.test_secondaries import running as running_secondary
from tests.support.name_server_pair import make_peers, node_pair, reload, resources
from tests.support.ports import free_port
from tests.support.secondaries import CONFIGS, NODE_A, NODE_B
from tests.support.targets import fleet
from tests.support.waiting import until_answered

pytestmark = pytest.mark.integration

THIRD = "127.0.0.55"


def keeps(number, address):
    return f"name server ns{number}.shop.test ({address}) would keep answering with eu"


async def rejections(up):
    ran = await up.gtm("drill", "plan", "--without", "eu", "-o", "json")
    assert ran.code == (3 if ran.json()["refusals"] else 0), ran
    return "\n".join(ran.json()["refusals"])


async def test_a_dead_or_running_second_node_rejects_a_drill_until_it_is_a_peer(tmp_path):
    first, second = nodes = node_pair(tmp_path, resources())
    async with first.running():
        assert keeps(2, NODE_B) in await rejections(first)
        async with second.running():
            ran = await first.gtm("drill", "run", "--without", "eu", "--yes")
            assert (ran.code, keeps(2, NODE_B) in ran.err) == (3, True), ran
            assert "drill" not in (await first.gtm("audit")).out
    line = ran.err[ran.err.index("peers:") :].splitlines()[0]
    assert yaml.safe_load(line) == {"peers": {"nodes": [NODE_A, NODE_B], "secret_file": "peers.secret"}}
    make_peers(nodes)
    async with first.running(), second.running():
        assert await rejections(first) == ""
        await reload(first, resources(name_servers=(NODE_A, NODE_B, THIRD)))

        async def names_the_third():
            return keeps(3, THIRD) in await rejections(first)

        await until_answered(names_the_third)
        assert keeps(2, NODE_B) not in await rejections(first)


async def failures(text, listeners, cookie_file, peers=(), services=("shop/www",), serial=None):
    world = fleet(*load_documents(text)[0])
    table = compile_table([zone_from_document(zone) for zone in world.dns_zones()], compute_plan(world)[0])
    check = DrillNameServerCheck(listeners, cookie_file)
    table = table.with_serial(serial) if serial else table
    return "\n".join(await check.failures(world, table, peers, services, ["eu"]))


SECONDARY = {"transfer": {"allow": [{"address": NODE_B}]}}
LISTED_PEER = PeerHosts("10.0.0.2:5379", frozenset({"10.0.0.2", NODE_B}), may_be_behind_nat=True)
HIDDEN_PEER = PeerHosts("10.0.0.2:5379", frozenset({"10.0.0.2"}), may_be_behind_nat=True)


@pytest.mark.parametrize(
    ("zone", "hosts", "peers", "is_rejected"),
    [
        ({}, [NODE_A], [], True),
        ({}, [NODE_A, NODE_B], [], False),
        ({"name_servers": (NODE_A, NODE_A)}, [NODE_A], [], False),
        (SECONDARY, [NODE_A], [], False),
        ({"name_servers": (NODE_A,)}, [THIRD], [], False),
        ({}, [THIRD], [], True),
        ({}, [NODE_A], [LISTED_PEER], False),
        ({}, [THIRD], [HIDDEN_PEER], False),
        ({"name_servers": (NODE_A, NODE_B, THIRD)}, [NODE_A], [LISTED_PEER], True),
    ],
)
async def test_a_server_that_does_not_respond_needs_a_known_role(tmp_path, zone, hosts, peers, is_rejected):
    listeners = [(host, port) for port in [free_port()] for host in hosts]
    assert bool(await failures(resources(**zone), listeners, tmp_path / "none", peers)) == is_rejected
    assert not await failures(resources(**zone), listeners, tmp_path / "none", peers, ["other/zone"])


async def test_a_node_behind_nat_recognizes_itself_and_a_gtm_node_is_no_secondary(tmp_path):
    first, _ = node_pair(tmp_path, resources())
    async with first.running("--listen", f"{NODE_B}:{first.port}"):
        hidden, own_secret = [(THIRD, first.port)], first.state / "dns" / COOKIE_FILE
        (tmp_path / "other").write_text("ab" * 16)
        assert not await failures(resources(), hidden, own_secret)
        assert keeps(1, NODE_A) in await failures(resources(), hidden, tmp_path / "other")
        listed = [(NODE_A, first.port)]
        assert keeps(2, NODE_B) in await failures(resources(**SECONDARY), listed, tmp_path / "other")


async def test_an_unlisted_secondary_passes_only_while_it_has_this_nodes_serial(tmp_path):
    text = resources(name_servers=(NODE_A, "127.0.0.1"), transfer={"allow": [{"address": "127.0.0.0/8"}]})
    first, _ = node_pair(tmp_path, text)
    config = CONFIGS["nsd"].replace("127.0.0.1@{port}", "127.0.0.1@{primary}")
    async with first.running():
        assert keeps(2, "127.0.0.1") in await rejections(first)
        with running_secondary("nsd", config, tmp_path, first.port):

            async def passes():
                return not await rejections(first)

            await until_answered(passes)
            stale = await failures(text, [(NODE_A, first.port)], tmp_path / "none", serial=7)
            assert keeps(2, "127.0.0.1") in stale
