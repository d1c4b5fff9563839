# SPDX-License-Identifier: Apache-2.0
"""An agent's witness checks real servers and writes its votes."""

import asyncio
import dataclasses
from contextlib import asynccontextmanager

import pytest
from aiohttp import web
from prometheus_client import CollectorRegistry

from gtm.model.document import GlobalService
from gtm.model.ids import ServiceKey
from gtm.model.report import Gateway, GatewayPorts
from gtm.model.vote import AddressVote, CheckVotes, TargetVotes
from gtm.monitor.checks.settings import CheckSettings
from gtm.monitor.witness.loop import WitnessLoop, _transactions
from gtm.monitor.witness.registry import WitnessView
from gtm.monitor.witness.settings import WitnessTiming
from gtm.monitor.witness.target_checker import TargetChecker
from gtm.store import keys
from gtm.store.codec import decode, encode
from gtm.store.memory import MemoryStore
from gtm.store.protocol import Delete, Put
from gtm.takeover.member_state import world_of
from tests.support.records import report
from tests.support.waiting import until, until_answered
from tests.unit.monitor.witness.worlds import cluster, puts

WEB = ServiceKey("shop", "web")
VOTE = keys.target_votes("eu", WEB)
HERE = "127.0.0.1"
ONLY_ON_CHANGE = WitnessTiming(probe_interval_s=3600, heartbeat_interval_s=3600, lease_ttl_s=7200)
QUICK = WitnessTiming(probe_interval_s=0.05, heartbeat_interval_s=0.05)


class Backend:
    status, requests, port = 503, 0, 0

    async def handle(self, _):
        self.requests += 1
        return web.Response(status=self.status)

    async def gets(self, count):
        wanted = self.requests + count
        await until(lambda: self.requests >= wanted)


@pytest.fixture
async def backend():
    found = Backend()
    runner = web.ServerRunner(web.Server(found.handle, access_log=None))
    await runner.setup()
    await web.TCPSite(runner, HERE, 0).start()
    found.port = runner.addresses[0][1]
    yield found
    await runner.cleanup()


async def store_with(port, targets=({"cluster": "fra", "address": HERE},), gateways=(), **check):
    spec = {
        "hosts": ["www.shop.test"],
        "ports": [{"name": "http", "port": 80}],
        "targets": targets,
        "healthCheck": {"port": port, "interval": "50ms", "timeout": "30s", "fall": 2, **check},
    }
    service = GlobalService.model_validate({"metadata": {"namespace": "shop", "name": "web"}, "spec": spec})
    store = MemoryStore()
    await store.commit([], puts([cluster("eu"), cluster("us"), service], {"us": gateways}, {}))
    return store


@asynccontextmanager
async def witness(store, settings=QUICK, checks=None):
    registry = CollectorRegistry()
    view = WitnessView("eu", store, registry)
    loop = WitnessLoop("eu", "eu", store, None, lambda: view.world, settings, registry, check_settings=checks)
    view.change_callbacks.append(loop.checker.on_state_change)
    async with asyncio.TaskGroup() as group:
        tasks = [group.create_task(view.run()), group.create_task(loop.run())]
        yield registry
        for task in tasks:
            task.cancel()


async def stored(store, key=VOTE):
    return next(iter((await store.list(key)).entries), None)


async def votes(store, healthy, target=HERE) -> AddressVote:
    async def result():
        entry = await stored(store)
        return entry and decode(VOTE, entry.value).targets.get(target, {}).get(HERE)

    async def done():
        return (vote := await result()) is not None and vote.healthy is healthy and not vote.provisional

    await until_answered(done)
    return await result()


async def test_a_change_is_written_without_waiting_for_a_heartbeat(backend):
    store = await store_with(backend.port)
    async with witness(store, ONLY_ON_CHANGE) as registry:
        assert "503" in (await votes(store, healthy=False)).reason
        assert registry.get_sample_value("gtm_witness_target_addresses", {"state": "unhealthy"}) == 1
        backend.status = 200
        await votes(store, healthy=True)


async def test_stable_results_and_a_restart_write_no_vote(backend):
    store = await store_with(backend.port, rise=100)
    async with witness(store):
        await votes(store, healthy=False)
        before = await stored(store)
        await backend.gets(5)
    backend.status = 200  # without the stored vote, the first success would count
    async with witness(store):
        await backend.gets(5)
    assert await stored(store) == before


@asynccontextmanager
async def restarted(store, saved, name="dns-1"):
    """Yield a checker that starts from these votes, once it has its first results."""
    world = world_of(await store.list(""))
    checker = TargetChecker(name, lambda: world, CheckSettings(), CollectorRegistry())
    checker.saved_votes = saved
    async with asyncio.TaskGroup() as group:
        task = group.create_task(checker.run())
        await checker.wait_for_first_checks()
        yield checker
        task.cancel()


def on_web(**fields):
    return TargetVotes(targets={HERE: {HERE: AddressVote(**fields)}})


async def test_each_restart_continues_the_count_towards_fall(backend):
    store, saved = await store_with(backend.port, interval="1h", fall=3), {WEB: on_web(healthy=True)}
    for streak in (1, 2):
        async with restarted(store, saved) as checker:
            await until(lambda n=streak: checker.votes_to_save() == {WEB: on_web(healthy=True, streak=n)})
            assert checker.votes() == {WEB: on_web(healthy=True)}
            saved = checker.votes_to_save()
    async with restarted(store, saved) as checker:
        await until(lambda: not checker.votes()[WEB].targets[HERE][HERE].healthy)
    assert backend.requests == 3


@pytest.mark.parametrize(
    ("name", "saved", "is_contradicted"),
    [
        pytest.param("dns-1", {}, False, id="no result"),
        pytest.param("dns-1", {WEB: on_web(healthy=True, provisional=True)}, False, id="an old pass"),
        pytest.param(
            "dns-1", {WEB: on_web(healthy=True)}, True, id="a pass that another witness contradicts"
        ),
        pytest.param("eu", {WEB: on_web(healthy=True)}, False, id="an agent's pass"),
    ],
)
async def test_a_start_without_a_trusted_result_waits_for_the_first_check(
    backend, name, saved, is_contradicted
):
    store = await store_with(backend.port, interval="1h")
    if is_contradicted:
        await store.commit([], [Put(keys.target_votes("us", WEB), encode(on_web(healthy=False)))])
    async with restarted(store, saved, name) as checker:
        assert not checker.votes()[WEB].targets[HERE][HERE].healthy


async def test_a_discovered_load_balancer_is_checked_while_its_cluster_exports_the_service(backend):
    balancer = Gateway(
        name="gw-0", addresses=(HERE,), ports=GatewayPorts(public=backend.port), connect_only=True
    )
    store = await store_with(None, targets=None, gateways=[balancer])
    async with witness(store):
        await store.commit([], [Put(keys.service_report("us", WEB), encode(report()))])
        await votes(store, healthy=False)
        await store.commit([], [Delete(keys.service_report("us", WEB))])

        async def gone():
            return await stored(store) is None

        await until_answered(gone)


async def test_an_unchecked_host_name_is_only_resolved(backend):
    store = await store_with(backend.port, [{"cluster": "fra", "address": "localhost", "check": False}])
    async with witness(store):
        await votes(store, healthy=True, target="localhost")
    assert backend.requests == 0


async def test_a_check_that_cannot_run_is_reported_and_is_no_vote(backend):
    store = await store_with(backend.port)

    async def reported():
        entry = await stored(store, keys.heartbeat("eu"))
        return bool(entry) and f"{HERE} of shop/web" in (decode(entry.key, entry.value).check_error or "")

    async with witness(store, checks=CheckSettings(allowed_networks=("127.9.0.0/16",))):
        await until_answered(reported)
    assert await stored(store) is None
    assert backend.requests == 0


async def test_a_vote_says_when_its_check_has_stopped_running(backend, tmp_path):
    secret = tmp_path / "shop" / "token"
    secret.parent.mkdir()
    secret.write_text("one")
    backend.status = 200
    store = await store_with(backend.port, headers=[{"name": "X", "valueFile": "shop/token"}])

    async def has_errors(*targets):
        vote = decode(VOTE, (await stored(store)).value)
        return HERE in vote.targets and (vote.errors or ()) == targets

    async with witness(store, checks=CheckSettings(secrets_dir=tmp_path)):
        await votes(store, healthy=True)
        secret.unlink()
        await until_answered(lambda: has_errors(HERE))
        secret.write_text("two")
        await until_answered(has_errors)


@pytest.mark.parametrize("healthy", [True, False])
async def test_a_witness_withdraws_its_vote_on_an_address_that_it_may_not_check(backend, healthy):
    backend.status = 200 if healthy else 503
    store = await store_with(backend.port)
    async with witness(store):
        await votes(store, healthy=healthy)

    async def withdrawn():
        entry = await stored(store)
        return entry is None or not decode(VOTE, entry.value).targets

    timing = dataclasses.replace(QUICK, keep_inherited_votes_s=0.2)
    async with witness(store, timing, CheckSettings(allowed_networks=("127.9.0.0/16",))):
        await until_answered(withdrawn)


@pytest.mark.parametrize(("size", "count"), [(10, 100), (400_000, 2)])
def test_a_transaction_stays_within_the_limits_of_etcd(size, count):
    assert len(next(_transactions([Put("key", bytes(size))] * 150))) == count


@pytest.mark.parametrize("check_address", [HERE, "localhost"])
async def test_a_target_is_checked_at_its_check_address(backend, check_address):
    target = {"cluster": "fra", "address": "127.0.0.9", "checkAddress": check_address}
    store = await store_with(backend.port, [target])
    backend.status = 200
    async with witness(store):
        await votes(store, True, f"127.0.0.9 (checked at {check_address})")


async def test_the_allow_list_applies_to_the_check_address(backend):
    store = await store_with(backend.port, [{"cluster": "fra", "address": "127.0.0.9", "checkAddress": HERE}])
    async with witness(store, checks=CheckSettings(allowed_networks=("127.0.0.9/32",))) as registry:
        await until(lambda: registry.get_sample_value("gtm_witness_checks_total", {"result": "local_error"}))
    assert backend.requests == 0


async def test_each_named_check_continues_its_own_count_after_a_restart(backend):
    check = {"port": backend.port, "interval": "1h", "timeout": "30s"}
    checks = [
        {"name": "a", "path": "/a", "fall": 2, **check},
        {"name": "b", "path": "/b", "fall": 9, **check},
    ]
    spec = {"targets": [{"cluster": "fra", "address": HERE}], "healthChecks": checks}
    service = GlobalService.model_validate({"metadata": {"namespace": "shop", "name": "web"}, "spec": spec})
    store, passing = MemoryStore(), CheckVotes(results={HERE: AddressVote(True)})
    await store.commit([], puts([service], {}, {}))

    def streaks(checker):
        return [checker.votes_to_save()[WEB].results_of(HERE, name)[HERE].streak for name in "ab"]

    async with restarted(store, {WEB: TargetVotes(checks={HERE: {"a": passing, "b": passing}})}) as checker:
        await until(lambda: streaks(checker) == [1, 1])
        assert checker.votes()[WEB].targets[HERE][HERE] == AddressVote(True)
        saved = checker.votes_to_save()
    async with restarted(store, saved) as checker:
        await until(lambda: streaks(checker)[1] == 2 and backend.requests == 4)
        await until(lambda: not checker.votes()[WEB].targets[HERE][HERE].healthy)
        assert checker.votes()[WEB].targets[HERE][HERE].reason == "check a: HTTP 503"
