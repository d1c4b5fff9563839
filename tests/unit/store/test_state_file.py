# SPDX-License-Identifier: Apache-2.0
"""A saved world: read back whole, or refused."""

from unittest.mock import patch

import pytest

from gtm.model.document_base import DocumentBase
from gtm.model.errors import RecordError
from gtm.model.world import World
from gtm.store import codec
from gtm.store.fold import fold_batch
from gtm.store.protocol import StoreKeyChange
from gtm.store.state_file import WorldEncoder, dump_world, load_world, without_signals
from tests.benchmarks.routing_worlds import Size, large_world
from tests.support.operations import lines_run
from tests.support.records import cluster, examples


def _world() -> World:
    records = [StoreKeyChange(key, codec.encode(record), 5) for key, record in examples().items()]
    records += [StoreKeyChange(f"config/cluster/_/c{i}", codec.encode(cluster(f"c{i}")), 5) for i in range(9)]
    world = fold_batch(World(), [*records, StoreKeyChange("overrides/bad", b"{", 5)], 5)
    return fold_batch(world, [StoreKeyChange(f"config/cluster/_/c{i}", None, 6) for i in range(9)], 6)


def test_a_world_with_rejected_and_held_keys_is_read_back_whole() -> None:
    world = _world()
    assert world.rejected
    assert world.held
    assert load_world(dump_world(world)) == without_signals(world)


def test_an_empty_world_is_read_back() -> None:
    assert load_world(dump_world(World())) == World()


@pytest.mark.parametrize("cut", [0, 1, 20, 90, 500, -1])
def test_a_cut_file_is_refused(cut: int) -> None:
    with pytest.raises(RecordError, match="saved state"):
        load_world(dump_world(_world())[:cut])


def test_an_altered_file_is_refused() -> None:
    data = bytearray(dump_world(_world()))
    data[len(data) // 2] ^= 1
    with pytest.raises(RecordError, match="checksum"):
        load_world(bytes(data))


def test_another_version_is_refused_by_its_number() -> None:
    data = dump_world(World()).replace(b"gtm-world 1 ", b"gtm-world 9 ")
    with pytest.raises(RecordError, match="version 9"):
        load_world(data)


def test_a_reused_encoder_follows_changes_and_deletions() -> None:
    encoder = WorldEncoder()
    fleets = [large_world(Size(services=count, clusters=20, presence=count / 30)) for count in (30, 5)]
    for world in (_world(), *fleets, World(), _world()):
        assert load_world(encoder.encode(world)) == without_signals(world)


def test_unchanged_resources_and_reports_are_not_encoded_again() -> None:
    encoder = WorldEncoder()
    world = large_world(Size(services=100, clusters=3, presence=1))
    first_lines = lines_run(lambda: encoder.encode(world))
    smaller = world.evolve(services=world.services.delete(min(world.services)))
    assert lines_run(lambda: encoder.encode(smaller)) < first_lines / 5


def test_only_a_changed_resource_is_encoded_again() -> None:
    encoder = WorldEncoder()
    world = large_world(Size(services=5, clusters=3, presence=1))
    encoder.encode(world)
    added = cluster("new")
    larger = world.evolve(documents=world.documents.set(added.key, added))
    with patch.object(codec, "encode", wraps=codec.encode) as encode:
        data = encoder.encode(larger)
    assert [call.args[0] for call in encode.call_args_list if isinstance(call.args[0], DocumentBase)] == [
        added
    ]
    assert load_world(data) == without_signals(larger)
