# SPDX-License-Identifier: Apache-2.0
"""Drills as the store has them: one at a time, ending by themselves, stopped by a lever, chained."""

from collections.abc import AsyncIterator, Iterator, Mapping, Sequence

import msgspec
import pytest

from gtm.control.drills.admission import assess_drill
from gtm.control.drills.history import overview, read_drill
from gtm.control.drills.kill_switch import start_blockers
from gtm.control.drills.repository import DrillRepository
from gtm.control.writes.transactions import Actor
from gtm.drill.records import (
    DRILL_TTL_S,
    HEAD,
    LOCK,
    STOP,
    DrillLock,
    Event,
    check_drill_report_chain,
    report_key,
    state_key,
)
from gtm.drill.scenarios.parser import read_drill_scenario
from gtm.model.errors import GuardRefused
from gtm.model.world import World
from gtm.routing.compute import compute_plan
from gtm.store import codec, keys
from gtm.store.memory import MemoryStore
from gtm.store.protocol import Delete, Put
from tests.support.records import report, service
from tests.support.static_manager import StaticManager
from tests.unit.api.mutation_cases import CLUSTERS, Followed, _fill, following

ANN = Actor(name="ann", reason="rehearsal")
BOB = Actor(name="bob", reason="no")
DRAIN = read_drill_scenario("title: t\nmethod: [{name: d, provider: {fault: drain, cluster: eu}}]").spec


class Keeper(StaticManager):
    """A manager of the followed store, whose world is always current."""

    def __init__(self, followed: Followed) -> None:
        super().__init__()
        self.store = followed.store
        self._followed = followed

    async def look(self) -> World:
        self.world = await self._followed.now()
        self.plan = compute_plan(self.world)[0]
        return self.world


@pytest.fixture
async def keeper() -> AsyncIterator[Keeper]:
    async with following(MemoryStore()) as followed:
        await _fill(followed)
        found = Keeper(followed)
        await found.look()
        yield found


async def pass_time(keeper: Keeper, seconds: float) -> None:
    clock = str(keeper.world.clock + seconds).encode()
    await keeper.store.commit([], [Put(keys.CLOCK, clock)])
    await keeper.look()


async def test_a_drill_sets_its_override_keeps_it_alive_and_takes_it_back(keeper: Keeper) -> None:
    book = DrillRepository(keeper)
    state = await book.begin(DRAIN, ANN)
    (override_id,) = await book.enter(state.id, 1, ANN)
    world = await keeper.look()
    first = world.overrides[override_id].expires_at
    assert first == world.clock + DRILL_TTL_S
    await pass_time(keeper, 15)
    assert await book.beat(state.id, "1", [Event(1.0, "phase 1")], {"requests": 5}) == ""
    assert ((await keeper.look()).overrides[override_id].expires_at or 0) >= (first or 0) + 15
    seen = (await read_drill(keeper.store, state.id))["state"]
    assert (seen["phase"], seen["progress"]) == ("1", {"requests": 5})
    assert await book.restore(state.id, ANN) == (override_id,)
    assert await book.restore(state.id, ANN) == ()
    assert not (await keeper.look()).overrides
    await book.finish(state.id, "passed", {"title": "t"}, ANN)
    found = await overview(keeper.store, keeper.world.clock)
    assert (found["running"], found["drills"][0]["outcome"]) == ("", "passed")


async def test_two_at_once_are_refused_until_the_first_is_silent_for_too_long(keeper: Keeper) -> None:
    book = DrillRepository(keeper)
    first = await book.begin(DRAIN, ANN)
    await book.enter(first.id, 1, ANN)
    await keeper.look()
    with pytest.raises(GuardRefused, match="by ann is running"):
        await book.begin(DRAIN, BOB)
    await pass_time(keeper, DRILL_TTL_S + 1)
    assert (await overview(keeper.store, keeper.world.clock))["drills"][0]["outcome"] == "lost"
    assert await book.remove_expired() == (f"{first.id}-1",)
    await keeper.look()
    second = await book.begin(DRAIN, BOB)
    assert "lock expired" in await book.beat(first.id, "1", [], {})
    assert (await overview(keeper.store, keeper.world.clock))["running"] == second.id


async def test_the_lever_ends_overrides_and_drills_and_lets_none_begin(keeper: Keeper) -> None:
    book = DrillRepository(keeper)
    state = await book.begin(DRAIN, ANN)
    await book.enter(state.id, 1, ANN)
    assert await book.stop(BOB) == (f"{state.id}-1",)
    assert not (await keeper.look()).overrides
    assert "stopped by bob" in await book.beat(state.id, "1", [], {})
    await pass_time(keeper, DRILL_TTL_S + 1)
    with pytest.raises(GuardRefused, match="stopped by bob"):
        await book.begin(DRAIN, ANN)
    await book.allow(BOB)
    assert (await book.begin(DRAIN, ANN)).id


async def test_locked_overrides_let_no_drill_begin_nor_go_on_but_end(keeper: Keeper) -> None:
    book, locked = DrillRepository(keeper), Put(keys.OVERRIDES_LOCK, b"by bob: sale")
    state = await book.begin(DRAIN, ANN)
    (override_id,) = await book.enter(state.id, 1, ANN)
    assert "by ann is running" in (await start_blockers(keeper.store, keeper.world.clock))[0]
    await keeper.store.commit([], [locked])
    await keeper.look()
    with pytest.raises(GuardRefused, match="locked \\(by bob: sale"):
        await book.enter(state.id, 1, ANN)
    assert await book.restore(state.id, ANN) == (override_id,)
    await pass_time(keeper, DRILL_TTL_S + 1)
    with pytest.raises(GuardRefused, match="overrides are locked"):
        await book.begin(DRAIN, BOB)
    assert "overrides are locked" in (await start_blockers(keeper.store, keeper.world.clock))[0]
    assert await start_blockers(keeper.store, keeper.world.clock, forced=True) == []
    await keeper.store.commit([], [Delete(keys.OVERRIDES_LOCK)])
    assert await start_blockers(keeper.store, keeper.world.clock) == []


async def test_a_lever_put_by_hand_is_obeyed(keeper: Keeper) -> None:
    book = DrillRepository(keeper)
    state = await book.begin(DRAIN, ANN)
    await book.enter(state.id, 1, ANN)
    assert await book.remove_expired() == ()
    await keeper.store.commit([], [Put(STOP, b"stop!")])
    assert await book.remove_expired() == (f"{state.id}-1",)
    assert not (await keeper.look()).overrides


async def test_what_cannot_be_read_goes_with_the_others(keeper: Keeper) -> None:
    book = DrillRepository(keeper)
    state = await book.begin(DRAIN, ANN)
    await book.enter(state.id, 1, ANN)
    broken = f"{state.id}-2"
    for end in (book.remove_expired, lambda: book.stop(BOB), lambda: book.restore(state.id, ANN)):
        await keeper.store.commit([], [Put(keys.override(broken), b"{"), Put(report_key(state.id), b"{")])
        await keeper.look()
        assert broken in await end()
    assert not (await keeper.look()).overrides
    assert (await read_drill(keeper.store, state.id))["report"] is None


async def test_an_abort_and_a_missing_override_end_it(keeper: Keeper) -> None:
    book = DrillRepository(keeper)
    state = await book.begin(DRAIN, ANN)
    await book.enter(state.id, 1, ANN)
    await keeper.store.commit([], [Delete(keys.override(f"{state.id}-1"))])
    assert "removed outside the drill" in await book.beat(state.id, "1", [], {})
    await book.abort(state.id, BOB)
    assert await book.beat(state.id, "1", [], {}) == "aborted by bob: no"


async def test_nobody_approves_their_own_drill(keeper: Keeper) -> None:
    book = DrillRepository(keeper)
    state = await book.begin(DRAIN, ANN, needs_approval=True)
    with pytest.raises(GuardRefused, match="somebody else"):
        await book.approve(state.id, ANN)
    await book.beat(state.id, "steady", [], {})
    with pytest.raises(GuardRefused, match="gtm drill approve"):
        await book.enter(state.id, 1, ANN)


async def test_what_somebody_else_has_approved_begins(keeper: Keeper) -> None:
    book = DrillRepository(keeper)
    state = await book.begin(DRAIN, ANN, needs_approval=True)
    await book.approve(state.id, BOB)
    assert (await read_drill(keeper.store, state.id))["state"]["approved_by"] == "bob"
    assert await book.enter(state.id, 1, ANN)


async def test_a_guard_refuses_and_nothing_is_written(keeper: Keeper) -> None:
    spec = DRAIN.model_copy(update={"guards": DRAIN.guards.model_copy(update={"minimum_clusters": 2})})
    with pytest.raises(GuardRefused, match="minimumClusters"):
        await DrillRepository(keeper).begin(spec, ANN)
    assert not (await keeper.store.list("drills/")).entries


async def test_a_random_cluster_is_drawn_among_those_that_may_go(keeper: Keeper) -> None:
    text = "title: t\nmethod: [{name: d, provider: {fault: drain, cluster: random}}]"
    judged = await DrillRepository(keeper).assess(read_drill_scenario(text).spec)
    assert judged.clusters in {("eu",), ("us",)}
    assert judged.refusals == ()


class Agents(Mapping[str, Sequence[str]]):
    """They allow nothing; `asked` are those that somebody wanted to know it of."""

    def __init__(self) -> None:
        self.asked: list[str] = []

    def __getitem__(self, cluster: str) -> Sequence[str]:
        self.asked.append(cluster)
        return ()

    def __iter__(self) -> Iterator[str]:
        return iter(())

    def __len__(self) -> int:
        return 0


@pytest.mark.parametrize(("connected", "tried"), [(True, 2), (False, 1)])
async def test_no_other_cluster_is_drawn_where_none_may_go(
    keeper: Keeper, connected: bool, tried: int
) -> None:
    text, agents = "title: t\nmethod: [{name: d, provider: {fault: freeze, cluster: random}}]", Agents()
    spec = read_drill_scenario(text).spec
    judged = assess_drill(keeper.world, keeper.plan, spec, agents, etcd_connected=connected, is_lab=False)
    assert judged.refusals
    assert len(agents.asked) == tried


async def test_however_many_services_there_are_a_drill_s_record_is_short(keeper: Keeper) -> None:
    few = await DrillRepository(keeper).begin(DRAIN, ANN)
    assert few.forecast["shares"]
    await pass_time(keeper, DRILL_TTL_S + 1)
    many = [service(f"s{number}") for number in range(200)]
    puts = [Put(keys.document(each.key), codec.encode(each)) for each in many]
    puts += [
        Put(keys.service_report(name, each.service), codec.encode(report(4, 4)))
        for each in many
        for name in CLUSTERS
    ]
    await keeper.store.commit([], puts)
    await keeper.look()
    state = await DrillRepository(keeper).begin(DRAIN, ANN)
    (entry,) = (await keeper.store.list(state_key(state.id))).entries
    assert len(entry.value) < 5_000


async def test_reports_are_a_chain_in_which_a_change_shows(keeper: Keeper) -> None:
    book = DrillRepository(keeper)
    for _ in range(3):
        state = await book.begin(DRAIN, ANN)
        await book.finish(state.id, "passed", {"title": "t"}, ANN)
        await keeper.look()
    assert (await overview(keeper.store, keeper.world.clock))["faults"] == []
    stored = {entry.key: entry.value for entry in (await keeper.store.list("drills/")).entries}
    reports = sorted(
        (key for key in stored if key.endswith("/report")),
        key=lambda key: msgspec.json.decode(stored[key])["sequence"],
    )
    for key in reports:
        altered = {**stored, key: stored[key].replace(b'"t"', b'"u"')}
        assert "altered" in check_drill_report_chain(altered)[0]
        assert "missing" in check_drill_report_chain({k: v for k, v in stored.items() if k != key})[0]
    assert (
        "missing"
        in check_drill_report_chain({k: v for k, v in stored.items() if k not in {HEAD, reports[-1]}})[0]
    )


async def test_the_lock_is_one_record_that_says_who_and_until_when(keeper: Keeper) -> None:
    state = await DrillRepository(keeper).begin(DRAIN, ANN)
    (entry,) = (await keeper.store.list(LOCK)).entries
    lock = msgspec.json.decode(entry.value, type=DrillLock)
    assert (lock.drill, lock.owner) == (state.id, "ann")


async def test_a_report_says_who_let_the_drill_run_whatever_its_runner_says(keeper: Keeper) -> None:
    book = DrillRepository(keeper)
    most = DRAIN.model_copy(update={"guards": DRAIN.guards.model_copy(update={"minimum_clusters": 9})})
    state = await book.begin(most, Actor(name="ann", reason="audit", forced=True), needs_approval=True)
    await book.approve(state.id, BOB)
    report = {"outcome": "passed", "owner": "eve", "approved_by": "eve", "overruled": []}
    await book.finish(state.id, "passed", report, ANN)
    kept = (await read_drill(keeper.store, state.id))["report"]
    assert isinstance(kept, dict)
    assert (kept["owner"], kept["reason"], kept["approved_by"]) == ("ann", "audit", "bob")
    assert "9" in str(kept["overruled"])


@pytest.mark.parametrize("cause", ["abort", "kill switch", "removed override"])
async def test_a_drill_that_must_end_keeps_its_lock_but_not_its_overrides(keeper: Keeper, cause: str) -> None:
    book = DrillRepository(keeper)
    state = await book.begin(DRAIN, ANN)
    await book.enter(state.id, 1, ANN)
    if cause == "abort":
        await book.abort(state.id, BOB)
    else:
        change = Put(STOP, b"now") if cause == "kill switch" else Delete(keys.override(f"{state.id}-1"))
        await keeper.store.commit([], [change])
    for _ in range(3):
        await pass_time(keeper, DRILL_TTL_S / 2)
        assert await book.beat(state.id, "1", [], {})
        assert (await overview(keeper.store, keeper.world.clock))["drills"][0]["outcome"] == "running"
    world = await keeper.look()
    assert all((override.expires_at or 0) < world.clock for override in world.overrides.values())
    await pass_time(keeper, DRILL_TTL_S + 1)
    assert (await overview(keeper.store, keeper.world.clock))["drills"][0]["outcome"] == "lost"


async def test_an_aborted_drill_enters_no_phase(keeper: Keeper) -> None:
    book = DrillRepository(keeper)
    state = await book.begin(DRAIN, ANN)
    await book.abort(state.id, BOB)
    with pytest.raises(GuardRefused, match="aborted by bob"):
        await book.enter(state.id, 1, ANN)
