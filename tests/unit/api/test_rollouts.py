# SPDX-License-Identifier: Apache-2.0
"""The rollout routes, on a store in memory and without a driver: roles, locks, safety checks and races."""

import asyncio

import pytest
from aiohttp.test_utils import TestClient, TestServer
from msgspec.structs import replace
from prometheus_client import CollectorRegistry

from gtm.api.app import api_application
from gtm.api.auth.middleware import Authenticator
from gtm.api.roles import AuthMethod, Caller, Role
from gtm.control.drills.kill_switch import require_can_start
from gtm.control.writes.transactions import Actor
from gtm.manager.break_glass import BreakGlassBackend
from gtm.model.errors import StaleWrite
from gtm.model.ids import ServiceKey
from gtm.model.rollout import RolloutPhase
from gtm.store import codec, keys
from gtm.store.memory import MemoryStore
from gtm.store.protocol import Delete, Put
from tests.integration.dashboard import fleet
from tests.support.records import report
from tests.support.rollout_guide import EXAMPLE
from tests.support.waiting import until

ROLES = {"vic": Role.VIEWER, "ann": Role.OPERATOR, "bob": Role.OPERATOR, "root": Role.ADMIN}
WEB = ServiceKey("shop", "web")
KEY = keys.rollout(WEB)
DRILL = {
    "reason": "test",
    "text": "title: t\nmethod: [{name: d, provider: {type: gtm, fault: drain, cluster: br}}]",
}
FORCED = {"force": True, "reason": "I know"}


class NamedGate(Authenticator):
    async def _identify(self, request):
        name = request.headers["X-Caller"]
        return Caller(name=name, role=ROLES[name], auth_method=AuthMethod.BEARER)


class ContendedStore(MemoryStore):
    """Rewrites the rollout's record just before each of the next `conflicts` commits."""

    conflicts = 0

    async def commit(self, compares, operations):
        if self.conflicts:
            self.conflicts -= 1
            await super().commit([], [Put(KEY, (await self.list(KEY)).entries[0].value)])
        return await super().commit(compares, operations)


class Api:
    def __init__(self, client, backend):
        self.client, self.backend, self.store = client, backend, backend.store

    async def ask(self, method, path, body=None, *, by="ann", expect=200):
        response = await self.client.request(method, f"/api/v1/{path}", json=body, headers={"X-Caller": by})
        value = await response.json()
        assert expect in (None, response.status), value
        return value if response.status == 200 else " ".join(value["error"]["faults"])

    async def do(self, verb, *, name="web-v2", by="ann", expect=200, **body):
        return await self.ask("POST", f"rollouts/shop/{name}/{verb}", body, by=by, expect=expect)

    async def loaded(self, *operations):
        revision = (await self.store.commit([], [*operations, Put(keys.CLOCK, b"100.0")])).revision
        await until(lambda: self.backend.world.position.revision >= revision)

    async def edit(self, **changes):
        """Change the record as the driver would."""
        await self.loaded()
        await self.loaded(Put(KEY, codec.encode(replace(self.backend.world.rollouts[WEB], **changes))))

    async def audited(self):
        return [row for row in reversed(await self.ask("GET", "audit")) if row["action"].endswith("-rollout")]


@pytest.fixture
async def api():
    backend = BreakGlassBackend(ContendedStore())
    task = asyncio.create_task(backend.run())
    application = api_application(backend, CollectorRegistry(), authenticator=NamedGate(""))
    async with TestClient(TestServer(application)) as client:
        made = Api(client, backend)
        await made.loaded(*fleet.steady())
        await made.ask("POST", "documents", {"text": EXAMPLE})
        await made.loaded()
        yield made
    task.cancel()
    await asyncio.gather(task, return_exceptions=True)


async def test_each_change_is_audited_once_and_viewers_only_read(api):
    assert [row["phase"] for row in await api.ask("GET", "rollouts", by="vic")] == ["not-started"] * 2
    assert "has not been started" in await api.do("pause", expect=409)
    assert "no such Rollout" in await api.do("start", name="nothing", expect=404)
    started = await api.do("start", reason="release")
    assert [(wave["clusters"], wave["weight"]) for wave in started["waves"]] == [
        (["eu"], 5),
        (["ap", "br", "us"], 0),
    ]
    for verb in ("start", "pause", "resume", "promote", "abort"):
        assert "read-only" in await api.do(verb, by="vic", expect=403)
    phases = [(await api.do(verb))["phase"] for verb in ("pause", "pause", "resume", "abort", "abort")]
    assert phases == ["paused", "paused", "progressing", "aborted", "aborted"]
    rows = await api.audited()
    assert [row["action"] for row in rows] == [
        f"{verb}-rollout" for verb in ("start", "pause", "resume", "abort")
    ]
    assert (rows[0]["who"], rows[0]["why"], rows[0]["details"]["run_id"]) == (
        "ann",
        "release",
        started["run_id"],
    )


async def test_a_start_uses_the_resource_that_was_just_applied(api):
    for weight in (6, 7, 8):
        await api.ask("POST", "documents", {"text": EXAMPLE.replace("weight: 5,", f"weight: {weight},")})
        assert (await api.do("start"))["weight"] == weight
        await api.do("abort")


async def test_the_status_shows_where_gateways_cannot_use_the_assigned_weight(api):
    only_v1 = [replace(part, subset="v1") for part in report(8, 8).localities]
    value = codec.encode(replace(report(8, 8), localities=(*report(8, 8).localities, *only_v1)))
    await api.do("start")
    await api.loaded(*(Put(keys.service_report(name, WEB), value) for name in fleet.CLUSTERS))
    row = await api.ask("GET", "rollouts/shop/web-v2")
    assert (row["weight"], row["actual_weights"]) == (5, {"eu": 0})


async def test_a_start_reports_names_that_do_not_exist(api):
    await api.loaded(Delete(keys.document(api.backend.world.global_services()[WEB].key)))
    assert "there is no GlobalService shop/web" in await api.do("start", by="root", expect=400, **FORCED)


async def test_a_trigger_starts_one_run_and_only_one_concurrent_start_wins(api):
    first, second = await asyncio.gather(api.do("start", trigger="1"), api.do("start", trigger="1"))
    assert first["run_id"] == second["run_id"]
    await api.do("abort")
    assert (await api.do("start", trigger="1"))["phase"] == "aborted"
    results = await asyncio.gather(
        *(api.do("start", name=name, expect=None) for name in ("web-v2", "web-to-us"))
    )
    (refusal,) = [result for result in results if isinstance(result, str)]
    assert refusal.endswith("wait for it or abort it")
    assert [row["action"] for row in await api.audited()].count("start-rollout") == 2


async def test_an_approval_needs_a_second_person_and_the_step_that_they_saw(api):
    run_id = (await api.do("start"))["run_id"]
    assert "skips the checks of its step" in await api.do("promote", by="bob", expect=409)
    await api.edit(phase=RolloutPhase.AWAITING_APPROVAL, step=2)
    assert "somebody else must approve it" in await api.do("promote", expect=409)
    assert "needs the role admin" in await api.do("promote", expect=403, **FORCED)
    assert "--full skips" in await api.do("promote", by="bob", full=True, expect=409)
    assert "at another step" in await api.do("promote", by="bob", wave=1, step=2, expect=409)
    assert "started again" in await api.do("promote", by="bob", run_id="earlier", expect=409)
    approved = await api.do("promote", by="bob", run_id=run_id, wave=1, step=3)
    assert [wave["weight"] for wave in approved["waves"]] == [100, 5]
    assert (await api.do("promote", by="root", full=True, **FORCED))["phase"] == "succeeded"
    assert "--full skips" in (await api.audited())[-1]["details"]["overruled"][0]
    assert "left the traffic on v2" in await api.do("start", expect=409)


async def test_drills_and_rollouts_exclude_each_other(api):
    await api.do("start")
    assert "rollout shop/web-v2 is progressing" in await api.ask("POST", "drills", DRILL, expect=409)
    assert "rollout shop/web-v2" in (await api.ask("POST", "drills/forecast", DRILL))["refusals"][0]
    await api.do("pause")
    await api.ask("POST", "drills", DRILL | FORCED, by="root")
    assert "is running" in await api.do("resume", by="root", expect=409, **FORCED)
    assert (await api.do("abort"))["phase"] == "aborted"
    assert "is running" in await api.do("start", by="root", expect=409, **FORCED)


async def test_a_drill_that_was_admitted_before_a_start_cannot_commit(api):
    compares = await require_can_start(api.store, 100.0, Actor(name="bob", reason="test"))
    await api.do("start")
    with pytest.raises(StaleWrite):
        await api.store.commit(compares, [Put("drills/anything", b"")])


async def test_trouble_blocks_only_the_rollouts_of_its_clusters(api):
    await api.loaded(Delete(keys.heartbeat("ap")), fleet.silence(), *fleet.drain())
    refusal = await api.do("start", expect=409)
    assert "ap is STALE" in refusal
    assert "is active on br" in refusal
    await api.loaded(Put(keys.service_report("us", WEB), codec.encode(report(16, 16))))
    assert (await api.do("start", name="web-to-us"))["phase"] == "progressing"


async def test_a_move_between_clusters_must_pass_the_checks_of_a_drain(api):
    await api.loaded(Put(keys.service_report("eu", WEB), codec.encode(report(40, 40))))
    assert "leaves 24 healthy of 64 endpoints" in await api.do("start", name="web-to-us", expect=409)


async def test_a_move_takes_no_traffic_from_clusters_that_already_serve(api):
    def shares(source):
        (route,) = (each for each in api.backend.plan.services[str(WEB)].routes if str(each.source) == source)
        return {target.cluster: target.weight for target in route.targets}

    assert (shares("cluster:eu"), shares("cluster:us")) == ({"eu": 100}, {"us": 100})
    await api.do("start", name="web-to-us")
    await until(lambda: shares("cluster:eu") == {"eu": 90, "us": 10})
    assert shares("cluster:us") == {"us": 100}
    await api.do("abort", name="web-to-us")
    await until(lambda: shares("cluster:eu") == {"eu": 100})
    assert shares("cluster:us") == {"us": 100}


async def test_abort_works_despite_locks_a_lost_resource_and_an_unreadable_record(api):
    await api.do("start")
    await api.ask("POST", "overrides/lock", {"reason": "change freeze"})
    await api.do("pause")
    assert "overrides are locked" in await api.do("resume", expect=409)
    await api.ask("POST", "drills/stop", {})
    await api.loaded(Delete("config/rollout/shop/web-v2"), Delete(keys.heartbeat("ap")), fleet.silence())
    await api.loaded(Put(KEY, b"{"))
    assert len((await api.do("abort", reason="x" * 5000))["message"]) < 600
    assert len((await api.audited())[-1]["why"]) == 5000
    assert codec.decode(KEY, (await api.store.list(KEY)).entries[0].value).phase is RolloutPhase.ABORTED


async def test_abort_is_repeated_when_the_driver_writes_first(api):
    await api.do("start")
    api.store.conflicts = 3
    assert (await api.do("abort"))["phase"] == "aborted"
    assert api.store.conflicts == 0
    assert len(await api.audited()) == 2
