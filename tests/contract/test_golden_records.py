# SPDX-License-Identifier: Apache-2.0
"""Every record's stored form, byte by byte. Other releases read it: change it only with a reader for both.

Each golden file is named after its key ('/' written as '.'). Files are only ever added: a form that some
release has written is read for ever.
"""

from pathlib import Path

import pytest

from gtm.model.world import World
from gtm.store import codec
from gtm.store.codec import LOCATIONS, StoreKeyKind, StoreRecord
from gtm.store.fold import restore_world
from gtm.store.state_file import records_of
from tests.support.records import examples
from tests.support.recovery_records import recovery_records

GOLDEN = Path(__file__).parent / "golden"
EXAMPLES = examples() | recovery_records()


@pytest.mark.parametrize("key", EXAMPLES)
def test_a_record_is_written_and_read_as_in_its_golden_file(key: str) -> None:
    golden = (GOLDEN / f"{key.replace('/', '.')}.json").read_bytes().rstrip(b"\n")
    assert codec.encode(EXAMPLES[key]) == golden
    assert codec.decode(key, golden) == EXAMPLES[key]


def test_every_slot_has_an_example() -> None:
    places = [codec.parse_store_key(key) for key in EXAMPLES]
    assert {place.kind for place in places if place} == set(StoreKeyKind)


@pytest.mark.parametrize("kind", LOCATIONS, ids=lambda kind: kind.name)
def test_the_state_returns_each_record_under_its_own_key(kind: StoreKeyKind) -> None:
    records = {key: record for key, record in EXAMPLES.items() if codec.parse_store_key(key).kind is kind}
    assert dict(records_of(restore_world(World(), records))) == records


def test_every_golden_file_is_still_read() -> None:
    def read(path: Path) -> StoreRecord:
        return codec.decode(path.stem.replace(".", "/"), path.read_bytes().rstrip(b"\n"))

    for path in sorted(GOLDEN.glob("*.json")):
        if not path.name.startswith(("trust.", "ledger._.hosts.")):  # their keys have dots of their own
            read(path)
