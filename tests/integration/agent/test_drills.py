# SPDX-License-Identifier: Apache-2.0
"""An agent injects only the faults that it allows, and only while a manager's signed order is valid."""

import time
from collections.abc import AsyncIterator
from pathlib import Path

import msgspec
import pytest

from gtm.identity.signed_text import SignedText, sign
from gtm.identity.sources.svid_files import Identity
from gtm.model.drill_order import ORDER_LIFETIME_S, PURPOSE, DrillReport, FaultOrder, FaultOrderResult
from gtm.store import keys
from gtm.store.protocol import Delete, Put, Store
from tests.integration.agent.stage import Stage, stage
from tests.support.waiting import until_answered

pytestmark = [pytest.mark.integration, pytest.mark.faults]
TEAPOT: dict[str, object] = {"fault": "error", "cluster": "eu", "status": 418}
SILENCE: dict[str, object] = {"fault": "pause", "process": "agent", "cluster": "eu"}


@pytest.fixture
async def eu(tmp_path: Path) -> AsyncIterator[Stage]:
    async with stage(tmp_path) as made:
        made.allow = ["error", "pause-agent", "freeze"]
        made.write_config()
        yield made


def order(
    drill: str, fault: dict[str, object] = TEAPOT, *, ago_s: float = 0, cluster: str = "eu"
) -> FaultOrder:
    now_s = time.time() - ago_s
    return FaultOrder(
        drill=drill, number=1, cluster=cluster, fault=fault, signed_s=now_s, until_s=now_s + ORDER_LIFETIME_S
    )


async def ask(store: Store, wanted: FaultOrder, signer: Identity, purpose: str = PURPOSE) -> SignedText:
    """Write an order as whoever can write to etcd would."""
    signed = sign(signer, purpose, msgspec.json.encode(wanted).decode())
    await put(store, wanted.id, signed)
    return signed


async def put(store: Store, name: str, signed: SignedText) -> None:
    await store.commit([], [Put(f"{keys.drill_orders('eu')}{name}", msgspec.json.encode(signed))])


async def answer(store: Store, name: str) -> FaultOrderResult:
    """The agent's, once there is one."""
    found: dict[str, FaultOrderResult] = {}

    async def told() -> bool:
        for entry in (await store.list(keys.drill_report("eu"))).entries:
            found.update(msgspec.json.decode(entry.value, type=DrillReport).answers)
        return name in found

    await until_answered(told)
    return found[name]


async def test_a_fault_needs_an_order_signed_by_a_manager_and_ends_with_the_order(eu: Stage) -> None:
    async with eu.manager() as manager, eu.agent(), eu.envoy():
        await eu.answered_by("b0", "b1")
        store, signer = manager.store, eu.pki.manager().current()
        good = msgspec.json.encode(order("d0")).decode()
        forged = {
            "op": (order("op"), eu.pki.operator().current(), PURPOSE),
            "agent": (order("agent"), eu.pki.agent("eu").current(), PURPOSE),
            "foreign": (order("foreign"), eu.pki.cluster_agent("eu").current(), PURPOSE),
            "purpose": (order("purpose"), signer, "something else"),
            "old": (order("old", ago_s=ORDER_LIFETIME_S + 1), signer, PURPOSE),
            "us": (order("us", {**TEAPOT, "cluster": "us"}, cluster="us"), signer, PURPOSE),
            "delay": (order("delay", {"fault": "delay", "cluster": "eu", "latency": "1s"}), signer, PURPOSE),
        }
        reasons = {}
        for name, (wanted, identity, purpose) in forged.items():
            await ask(store, wanted, identity, purpose)
            reasons[name] = (await answer(store, f"{name}-1")).refused
        altered = msgspec.structs.replace(sign(signer, PURPOSE, good), text=good.replace("418", "500"))
        await put(store, "d0-1", altered)
        reasons["altered"] = (await answer(store, "d0-1")).refused
        assert {name: why for name, why in reasons.items() if not why} == {}
        assert "is not a manager" in reasons["op"]
        assert "drills.allow" in reasons["delay"]
        assert reasons["altered"] == "its signature is invalid"
        await eu.answered_by("b0", "b1")

        signed = await ask(store, order("d1"), signer)
        assert "HTTP 418" in (await answer(store, "d1-1")).done
        await until_answered(lambda: answers(eu, 418))
        await store.commit([], [Delete(f"{keys.drill_orders('eu')}d1-1")])
        await eu.answered_by("b0", "b1")
        await put(store, "d1-1", signed)  # shown again
        await ask(store, order("d2"), signer)
        await until_answered(lambda: answers(eu, 418))
        await store.commit([], [Put(keys.DRILLS_STOPPED, b"now")])
        await eu.answered_by("b0", "b1")
        assert (await answer(store, "d1-1")).ended


async def answers(eu: Stage, status: int) -> bool:
    return await eu.ask() == status


async def test_what_nobody_renews_ends_even_without_the_agent(eu: Stage) -> None:
    async with eu.manager() as manager, eu.envoy():
        store, signer = manager.store, eu.pki.manager().current()
        async with eu.agent():
            await eu.answered_by("b0", "b1")
            await ask(store, order("d1"), signer)
            await until_answered(lambda: answers(eu, 418))
        assert await eu.ask() == 418
        await eu.answered_by("b0", "b1")  # the gateway by itself
        async with eu.agent():
            # The agent follows orders once it has rejected the expired one. A slow start would outlast d2.
            await until_answered(lambda: _is_rejected(store, "d1-1"))
            await ask(store, order("d2"), signer)
            assert not (await answer(store, "d2-1")).refused
            await until_answered(lambda: answers(eu, 418))
            await eu.answered_by("b0", "b1")  # the agent, by the order's end


async def test_an_agent_that_is_to_be_silent_is_so_after_a_restart_too(eu: Stage) -> None:
    async with eu.manager() as manager:
        store, signer = manager.store, eu.pki.manager().current()

        async def sequence() -> int:
            entries = (await store.list(keys.heartbeat("eu"))).entries
            return int(msgspec.json.decode(entries[0].value)["sequence"]) if entries else 0

        async def beats() -> bool:
            return await sequence() > 1

        async def is_silent() -> bool:
            return not await sequence()

        async with eu.agent():
            await until_answered(beats)
            await ask(store, order("d1", SILENCE), signer)
            assert (await answer(store, "d1-1")).done == "the agent is silent"
        async with eu.agent():
            await ask(store, order("d1", SILENCE), signer)  # the drill goes on
            await until_answered(is_silent)
            await until_answered(beats)
            await until_answered(lambda: _ended(store, "d1-1"))


async def _ended(store: Store, name: str) -> bool:
    return (await answer(store, name)).ended


async def _is_rejected(store: Store, name: str) -> bool:
    return bool((await answer(store, name)).refused)
