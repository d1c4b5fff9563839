# SPDX-License-Identifier: Apache-2.0
"""What DNS nodes are given: the table of a cycle, and what it says when its state can't be renewed."""

import asyncio
from dataclasses import dataclass, field
from pathlib import Path

import pytest
from prometheus_client import CollectorRegistry

from gtm.dns.answer_table.table import AnswerTable
from gtm.dns.dnssec.key_dir import write_keys
from gtm.manager.outputs.dns import STALE_AFTER_S, AnswerOutput
from gtm.manager.planning.cycle import Cycle, next_cycle
from gtm.model.document import DnsZone
from gtm.model.errors import ConfigError
from gtm.model.world import World
from gtm.store import codec, keys
from gtm.store.fold import fold_batch
from gtm.store.protocol import StoreKeyChange
from tests.support.dnssec import active_pair
from tests.support.waiting import all_threads_taken, until


@dataclass
class Workers:
    """Takes tables as a pool does."""

    tables: list[AnswerTable] = field(default_factory=list)

    @property
    def table(self) -> AnswerTable | None:
        return self.tables[-1] if self.tables else None

    async def publish(self, table: AnswerTable, *, source_data_age_s: float) -> None:
        assert source_data_age_s >= 0
        self.tables.append(table)


@dataclass
class Clock:
    age_s: float = 0.0

    def read(self) -> float:
        return self.age_s


def _world(text: str, world: World | None = None, revision: int = 2, **more: object) -> World:
    spec = {"origin": "e.test", "zoneFile": text, **more}
    zone = DnsZone.model_validate({"metadata": {"name": "e"}, "spec": spec})
    change = StoreKeyChange(keys.document(zone.key), codec.encode(zone), revision)
    return fold_batch(world or World(), [change], revision)


GOOD = "@ 60 SOA ns admin 1 2 3 4 5\n@ 60 NS ns\nns 60 A 192.0.2.1\n"


async def _published(output: AnswerOutput, workers: Workers, cycle: Cycle) -> AnswerTable:
    """The table that a cycle leads to; published until it is."""
    before = len(workers.tables)
    output.publish(cycle)
    await until(lambda: len(workers.tables) > before and output.settled)
    return workers.tables[-1]


async def test_what_is_known_grows_stale_and_is_renewed() -> None:
    """RFC 8914 section 4.4: without etcd for a minute, steered answers say that they are stale."""
    workers, clock = Workers(), Clock()
    output = AnswerOutput(workers, CollectorRegistry(), state_age_s=clock.read)
    task = asyncio.create_task(output.run())
    try:
        world = _world(GOOD)
        async with all_threads_taken():
            assert not (await _published(output, workers, next_cycle(Cycle(), world))).stale
        clock.age_s = STALE_AFTER_S + 1
        world = _world(GOOD + "a 60 A 192.0.2.2\n", world, 3)
        assert (await _published(output, workers, next_cycle(Cycle(), world))).stale
        clock.age_s = 0
        world = _world(GOOD, world, 4)
        assert not (await _published(output, workers, next_cycle(Cycle(), world))).stale
    finally:
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)


async def test_a_bad_zone_leaves_the_last_good_one_and_is_told() -> None:
    """A document may not include files either, whatever stands in this machine's folders."""
    workers = Workers()
    output = AnswerOutput(workers, CollectorRegistry(), state_age_s=Clock().read)
    task = asyncio.create_task(output.run())
    try:
        world = _world(GOOD)
        good = await _published(output, workers, next_cycle(Cycle(), world))
        for revision, line in enumerate(("x 60 A nonsense", "$INCLUDE /etc/hostname"), start=3):
            world = _world(f"{GOOD}{line}\n", world, revision)
            table = await _published(output, workers, next_cycle(Cycle(), world))
            assert table.digest == good.digest
            assert len(output.findings) == 1
            assert "DnsZone e: " in output.findings[0]
            assert "line 4" in output.findings[0]
        world = _world(GOOD + "x 60 A 192.0.2.9\n", world, 9)
        assert (await _published(output, workers, next_cycle(Cycle(), world))).digest != good.digest
        assert not output.findings
    finally:
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)


async def test_a_zone_is_signed_where_its_document_and_a_key_say_so(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match="no such directory"):
        AnswerOutput(
            Workers(), CollectorRegistry(), state_age_s=Clock().read, dnssec_key_dir=tmp_path / "none"
        )
    workers, registry = Workers(), CollectorRegistry()
    output = AnswerOutput(workers, registry, state_age_s=Clock().read, dnssec_key_dir=tmp_path)
    task = asyncio.create_task(output.run())
    try:
        world = _world(GOOD, dnssec={})
        assert not (await _published(output, workers, next_cycle(Cycle(), world))).has_signed_zone
        assert "this node has no key" in output.findings[0]
        write_keys(tmp_path, [active_pair("e.test")], 3600)
        world = _world(GOOD + "a 60 A 192.0.2.2\n", world, 3, dnssec={"signatureValidity": "30d"})
        table = await _published(output, workers, next_cycle(Cycle(), world))
        signing = table.zones[b"\1e\4test\0"].signing
        assert signing is not None
        assert signing.validity_s == 30 * 86400
        assert not output.findings
        world = _world(GOOD, world, 4)
        assert not (await _published(output, workers, next_cycle(Cycle(), world))).has_signed_zone
    finally:
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)
