# SPDX-License-Identifier: Apache-2.0
"""BIND, Knot and NSD follow `gtm up` and a fleet through everything that used to leave them stale."""

import shutil
import time
from contextlib import AsyncExitStack, suppress

import dns.asyncquery
import dns.dnssec
import dns.exception
import dns.message
import dns.name
import dns.rdatatype
import pytest
import yaml
from prometheus_client import CollectorRegistry

from gtm.dns.config import OnlineSigningOptions, ServerOptions
from gtm.dns.dnssec.apex import SignedZones
from gtm.dns.dnssec.key_dir import KeyDirectory
from gtm.dns.supervisor.pool import WorkerPool
from gtm.dns.table import compile_table
from gtm.dns.zone import zone_from_document
from gtm.lab.faults.clock_skew import (
    clock_environment,
    clock_skew_unsupported_reason,
    remove_faketime_leftovers,
)
from gtm.model.ids import Position
from gtm.policy.load import load_documents
from gtm.store import codec, keys
from gtm.store.protocol import Put
from tests.integration.dns.test_secondaries import running as running_secondary
from tests.integration.manager.stage import open_stage, running
from tests.support.checked_servers import Site
from tests.support.ports import free_port
from tests.support.secondaries import CONFIGS, NODE_A, NODE_B, ORIGIN, SITES, WWW, manifest, node
from tests.support.standalone import Standalone
from tests.support.waiting import until_answered

pytestmark = pytest.mark.integration

DAY_S = 86400
UNAVAILABLE = b"HTTP/1.1 503 Service Unavailable\r\nContent-Length: 0\r\n\r\n"


async def ask(port, name, rtype, host="127.0.0.1"):
    query = dns.message.make_query(name, rtype, want_dnssec=True, flags=0)
    return await dns.asyncquery.udp(query, host, timeout=5, port=port)


class Scene:
    """The three secondaries, the sites, and the clock of the `gtm up` processes."""

    def __init__(self, root):
        self.root, self.keys, self.clock = root, root / "keys", root / "clock"
        self.port, self.check_port = free_port(), free_port()
        self.sites = {address: Site() for address in SITES}
        self.healthy = list(SITES)
        self.secondaries = {}
        self.dnskeys = None
        self.shift_clock(0)

    def shift_clock(self, days):
        self.shift_s = days * DAY_S
        self.clock.with_suffix(".new").write_text(f"+{self.shift_s}")
        self.clock.with_suffix(".new").replace(self.clock)

    def node(self, name, address):
        up = node(self.root, name, address, self.port, manifest(self.secondaries.values(), self.check_port))
        up.words += ["--dnssec-keys", str(self.keys)]
        up.environment = {
            **{name: value for name, value in clock_environment(0).items() if name != "FAKETIME"},
            "FAKETIME_TIMESTAMP_FILE": str(self.clock),
            "FAKETIME_NO_CACHE": "1",  # a cache would shift the supervisor before its workers
        }
        return up

    async def fail_over(self, event):
        self.sites[self.healthy.pop(0)].response = UNAVAILABLE
        await self.until_followed(f"the failover after {event}")

    async def until_followed(self, event, address=None, valid_for_days=10):
        """Wait until all three serve the active site, with signatures that are valid now and stay so."""
        states = {}

        async def followed():
            for kind, port in self.secondaries.items():
                states[kind] = await self._state(port, valid_for_days)
            return all(state == [address or self.healthy[0]] for state in states.values())

        with suppress(TimeoutError):
            return await until_answered(followed, pause_s=0.1)
        pytest.fail(f"{event}: expected {address or self.healthy[0]}, but the secondaries have {states}")

    async def _state(self, port, valid_for_days):
        try:
            answers = [(await ask(port, *question)).answer for question in ((ORIGIN, "DNSKEY"), (WWW, "A"))]
            answers.append((await ask(port, ORIGIN, "SOA")).answer)
            answers = [
                sorted(answer, key=lambda rrset: rrset.rdtype == dns.rdatatype.RRSIG) for answer in answers
            ]
            self.dnskeys = self.dnskeys or {dns.name.from_text(ORIGIN): answers[0][0]}
            for rrset, signatures in answers:
                for days in (0, valid_for_days):
                    now = time.time() + self.shift_s + days * DAY_S
                    dns.dnssec.validate(rrset, signatures, self.dnskeys, now=now)
        except (OSError, ValueError, IndexError, dns.exception.DNSException) as error:
            return repr(error)
        return [rdata.address for rdata in answers[1][0]]


async def serve_as_release_0_2(scene, pool, stack):
    """Serve the zone with the store's position as its serial, and start the secondaries on it."""
    for kind, config in CONFIGS.items():
        ports = stack.enter_context(running_secondary(kind, config, scene.root, scene.port))
        scene.secondaries[kind] = ports[0]
    document = yaml.safe_load(manifest(scene.secondaries.values(), 80).split("---")[0])
    document["spec"]["records"].append({"name": "www", "type": "A", "values": ["127.0.37.99"]})
    (zone,), _ = load_documents(yaml.safe_dump(document))
    zone_keys = [pair.key for pair in KeyDirectory(scene.keys).read().key_pairs]
    zones = SignedZones().sign([zone_from_document(zone)], zone_keys, time.time())
    await pool.publish(compile_table(zones, serial=Position(1, 513).serial))
    await scene.until_followed("the old release", "127.0.37.99")


@pytest.mark.faults
async def test_secondaries_always_validate_and_follow(tmp_path):
    if missing := clock_skew_unsupported_reason():
        pytest.skip(missing)
    scene = Scene(tmp_path)
    async with AsyncExitStack() as stack:
        stack.callback(remove_faketime_leftovers)
        for address, site in scene.sites.items():
            await stack.enter_async_context(site.running(address, scene.check_port))
        gtm = Standalone(tmp_path).gtm
        assert (await gtm("dns", "keys", "generate", ORIGIN, "--keys", str(scene.keys))).code == 0
        options = ServerOptions(dnssec=OnlineSigningOptions(keys=str(scene.keys)))
        state = tmp_path / "old-state"
        async with WorkerPool(
            [(NODE_A, scene.port)], 1, state / "dns", CollectorRegistry(), options=options
        ) as pool:
            await serve_as_release_0_2(scene, pool, stack)
        first, second = scene.node("a", NODE_A), scene.node("b", NODE_B)
        state.rename(first.state)
        await stack.enter_async_context(first.running())
        await scene.until_followed("the upgrade")
        await scene.fail_over("the upgrade")
        await one_node_events(scene, first)
        await two_node_events(scene, first, second, stack)
        await move_into_a_fleet(scene, second, stack)


async def one_node_events(scene, up):
    await up.stop()
    backup = shutil.copytree(up.state, scene.root / "backup")
    await up.start()
    for day in range(10, 61, 10):  # the signatures of the last step are still valid on this day
        scene.shift_clock(day)
        await scene.until_followed(f"quiet day {day}")
    await scene.fail_over("60 quiet days")

    await up.stop()
    shutil.rmtree(up.state)
    await up.start()
    await scene.fail_over("a lost state directory")

    # The restored serial and the clock are both far behind the secondaries.
    await up.stop()
    shutil.rmtree(up.state)
    backup.rename(up.state)
    scene.shift_clock(0)
    await up.start()
    await scene.until_followed("a restore with the clock set back")
    await scene.fail_over("a restore")


async def two_node_events(scene, first, second, stack):
    await stack.enter_async_context(second.running())
    await scene.fail_over("the start of a second node")
    servers = [f"--server={address}:{scene.port}" for address in (NODE_A, NODE_B)]
    checked = await first.gtm("dns", "check", "--origin", ORIGIN, *servers)
    assert (checked.code, checked.err) == (0, ""), checked

    # Only the first node moves away from the active site, and then stops. The second has no change to send.
    first.file.write_text(first.file.read_text().replace(scene.healthy[0], SITES[-1], 1))
    await scene.until_followed("a change on one node", SITES[-1])
    await first.stop()
    await scene.until_followed("the loss of the node with the higher serial")
    await scene.fail_over("the switch")


async def move_into_a_fleet(scene, up, stack):
    await up.stop()
    stage = await stack.enter_async_context(open_stage(scene.root))
    resources, _ = load_documents(up.file.read_text())
    puts = [Put(keys.document(resource.key), codec.encode(resource)) for resource in resources]
    await stage.store.commit([], puts)
    nodes = [
        stage.node(
            name,
            dns={"listen": [f"{address}:{scene.port}"], "workers": 1, "dnssec": {"keys": str(scene.keys)}},
        )
        for name, address in (("m1", NODE_A), ("m2", NODE_B))
    ]
    for each in nodes:
        await stack.enter_async_context(running(each))
    await scene.fail_over("the move into a fleet")

    async def serials_agree():
        servers = [(NODE_A, scene.port), (NODE_B, scene.port)]
        servers += [("127.0.0.1", port) for port in scene.secondaries.values()]
        replies = [await ask(port, ORIGIN, "SOA", host) for host, port in servers]
        return len({rrset[0].serial for reply in replies for rrset in reply.answer if rrset.rdtype == 6}) == 1

    await until_answered(serials_agree)
    for status in await stage.settled(*nodes):
        assert not [alert for alert in status["alarms"] if "secondary" in alert]
