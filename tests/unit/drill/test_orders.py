# SPDX-License-Identifier: Apache-2.0
"""Orders to agents as a manager writes them: allowed, signed, renewed while the drill lives, gone with it."""

from collections.abc import AsyncIterator
from pathlib import Path

import msgspec
import pytest

from gtm.control.drills.repository import DrillRepository
from gtm.drill.scenarios.parser import read_drill_scenario
from gtm.identity.signed_text import SignedText
from gtm.identity.sources.svid_files import Identity
from gtm.model.document.drill_plan import CutFault
from gtm.model.drill_order import DrillReport, FaultOrder, FaultOrderResult
from gtm.model.errors import GuardRefused
from gtm.store import keys
from gtm.store.memory import MemoryStore
from gtm.store.protocol import Put
from gtm_agent.drills.verify import read_fault, read_order
from tests.support.pki import CONTROL, LabPki, make_pki
from tests.unit.api.mutation_cases import _fill, following
from tests.unit.drill.test_repository import ANN, Keeper, pass_time

ERROR = read_drill_scenario("title: t\nmethod: [{name: e, provider: {fault: error, cluster: eu}}]").spec
CUT = read_drill_scenario("title: t\nmethod: [{name: c, provider: {fault: cut, cluster: eu}}]").spec


class Manager(Keeper):
    """One whom agents believe."""

    pki: LabPki

    def signer(self) -> Identity | None:
        return self.pki.manager().current()

    async def orders(self, cluster: str = "eu") -> list[FaultOrder]:
        """As the agent of this cluster would read them."""
        entries = (await self.store.list(keys.drill_orders(cluster))).entries
        bundle = self.pki.control.bundle()
        signed = [msgspec.json.decode(entry.value, type=SignedText) for entry in entries]
        times = [msgspec.json.decode(each.text, type=FaultOrder).signed_s for each in signed]
        return [read_order(e.value, bundle, now) for e, now in zip(entries, times, strict=True)]

    async def say(self, report: DrillReport, cluster: str = "eu") -> None:
        """What the agent of this cluster answers."""
        await self.store.commit([], [Put(keys.drill_report(cluster), msgspec.json.encode(report))])


@pytest.fixture
async def manager(tmp_path: Path) -> AsyncIterator[Manager]:
    async with following(MemoryStore()) as followed:
        await _fill(followed)
        found = Manager(followed)
        found.pki = make_pki(tmp_path)
        await found.look()
        yield found


@pytest.mark.parametrize("fault", ["backend, cluster: eu, serviceTime: 1s", "load, requestsPerSecond: 5"])
async def test_only_a_lab_accepts_overload_faults(manager, fault):
    text = f"title: t\nmethod: [{{name: f, provider: {{fault: {fault}}}}}]"
    spec, book = read_drill_scenario(text).spec, DrillRepository(manager)
    with pytest.raises(GuardRefused, match=f"{spec.method[0].provider.fault}: needs a lab"):
        await book.begin(spec, ANN)
    assert not (await book.assess(spec, is_lab=True)).refusals


async def test_who_doesnt_allow_what_is_told_before_anything_is_done(manager: Manager) -> None:
    book = DrillRepository(manager)
    with pytest.raises(GuardRefused, match="the agent of eu doesn't allow error; add it"):
        await book.begin(ERROR, ANN)
    skewed = read_drill_scenario(
        "title: t\nmethod: [{name: c, provider: {fault: clock, process: agent}}]"
    ).spec
    assert (
        "clock agent: needs a lab on this machine, and this fleet is not a lab"
        in (await book.assess(skewed)).refusals
    )
    await manager.say(DrillReport(allow=("cut",)))
    assert (await book.assess(CUT)).refusals == (
        "cut: the agent of us doesn't allow cut; add it to drills.allow in its agent.yaml",
    )
    assert not (await book.assess(CUT, is_lab=True)).refusals
    anywhere = read_drill_scenario(
        "title: t\nmethod: [{name: k, provider: {fault: kill, process: backend}}]"
    ).spec
    assert (
        "kill backend: name the cluster whose agent should inject it"
        in (await book.assess(anywhere)).refusals
    )


async def test_an_order_lives_with_its_drill(manager: Manager) -> None:
    book = DrillRepository(manager)
    await manager.say(DrillReport(allow=("error",)))
    state = await book.begin(ERROR, ANN)
    await book.enter(state.id, 1, ANN)
    (order,) = await manager.orders()
    assert (order.id, order.cluster, order.fault["fault"]) == (f"{state.id}-1", "eu", "error")
    answers = {order.id: FaultOrderResult(refused="no")}
    await manager.say(DrillReport(allow=("error",), answers=answers))
    with pytest.raises(GuardRefused, match="eu: its agent rejected the fault: no"):
        await book.wait_for_agents(state.id)
    await manager.say(DrillReport(allow=("error",), answers={order.id: FaultOrderResult(done="teapots")}))
    assert await book.wait_for_agents(state.id) == ("eu: teapots",)
    await pass_time(manager, 15)
    assert await book.beat(state.id, "1", [], {}) == ""
    (renewed,) = await manager.orders()
    assert renewed.signed_s > order.signed_s
    await book.remove_expired()
    assert await manager.orders(), "its drill runs"
    await book.restore(state.id, ANN)
    assert not await manager.orders()


async def test_the_order_of_an_aborted_drill_is_not_renewed(manager: Manager) -> None:
    book = DrillRepository(manager)
    await manager.say(DrillReport(allow=("error",)))
    state = await book.begin(ERROR, ANN)
    await book.enter(state.id, 1, ANN)
    orders = await manager.orders()
    await book.abort(state.id, ANN)
    await pass_time(manager, 15)
    assert await book.beat(state.id, "1", [], {})
    assert await manager.orders() == orders


async def test_both_ends_of_a_link_are_told_whom_to_refuse(manager: Manager) -> None:
    book = DrillRepository(manager)
    for cluster in ("eu", "us"):
        await manager.say(DrillReport(allow=("cut",)), cluster)
    state = await book.begin(CUT, ANN)
    await book.enter(state.id, 1, ANN)
    for cluster, other in (("eu", "us"), ("us", "eu")):
        (order,) = await manager.orders(cluster)
        assert isinstance(read_fault(order, cluster, ["cut"]), CutFault)
        known = manager.world.clusters()[other]
        assert f"spiffe://{known.spec.trust_domain}/gtm/gateway/{other}" in order.callers
        assert f"spiffe://{CONTROL}/gtm/agent/{other}" in order.callers
        assert not [caller for caller in order.callers if caller.endswith(f"/{cluster}")]
        done = {order.id: FaultOrderResult(done=f"refuses {other}")}
        await manager.say(DrillReport(allow=("cut",), answers=done), cluster)
    assert await book.wait_for_agents(state.id) == ("eu: refuses us", "us: refuses eu")
    await book.restore(state.id, ANN)
    assert not [order for cluster in ("eu", "us") for order in await manager.orders(cluster)]


@pytest.mark.parametrize("way", ["lever", "silence"])
async def test_nobody_needs_to_end_it(manager: Manager, way: str) -> None:
    book = DrillRepository(manager)
    await manager.say(DrillReport(allow=("error",)))
    state = await book.begin(ERROR, ANN)
    await book.enter(state.id, 1, ANN)
    if way == "lever":
        await book.stop(ANN)
    else:
        await pass_time(manager, 31)
        await book.remove_expired()
    assert not await manager.orders()
