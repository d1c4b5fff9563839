# SPDX-License-Identifier: Apache-2.0
"""Folding events one by one, twice, or as a listing of the final keys gives the same state."""

from dataclasses import dataclass

from hypothesis import given, settings
from hypothesis import strategies as st

from gtm.model.ids import Position
from gtm.model.report import HeadlessEndpointShard
from gtm.model.world import World
from gtm.store import codec
from gtm.store.codec import Epoch, StoreRecord
from gtm.store.fold import changed_keys, fold_batch, fold_listing
from gtm.store.protocol import Entry, Listing, StoreKeyChange
from gtm.store.state_file import dump_world, load_world, records_of, without_signals
from tests.support.effort import tries
from tests.support.records import cluster, examples, heartbeat, report, service

CLUSTER_ID = 17
_EXAMPLES = examples()
_VALUES: dict[str, list[StoreRecord]] = {
    **{key: [record] for key, record in _EXAMPLES.items() if key not in ("clock", "epoch", "confirm")},
    "config/cluster/_/us-1": [cluster("us-1"), cluster("us-1", region="us")],
    "config/globalservice/shop/api": [service("api"), service("api", "api.example.org")],
    "witnesses/us-1/heartbeat": [heartbeat(1), heartbeat(2)],
    "clusters/us-1/services/shop/web": [report(0), report(4)],
    "clusters/us-1/services/shop/api": [report(1)],
    "clusters/us-1/endpoints/shop/web/0": [
        _EXAMPLES["clusters/eu-1/endpoints/shop/web/0"],
        HeadlessEndpointShard(),
    ],
    "clusters/eu-1/endpoints/shop/web/1": [HeadlessEndpointShard()],
    "clusters/eu-1/load/1": [_EXAMPLES["clusters/eu-1/load/0"]],
    "witnesses/eu-1/vantage/ap-1": [_EXAMPLES["witnesses/eu-1/vantage/us-1"]],
    "audit/0001": ["not read by anybody"],
}


@dataclass(frozen=True)
class Step:
    """What one revision does: key -> value, None = deleted."""

    changes: dict[str, bytes | None]


def _steps() -> st.SearchStrategy[list[Step]]:
    put = st.sampled_from(sorted(_VALUES)).flatmap(
        lambda key: st.tuples(st.just(key), st.sampled_from(_VALUES[key]).map(codec.encode))
    )
    delete = st.tuples(st.sampled_from(sorted(_VALUES)), st.none())
    # At most three changes a revision: deletions in bulk are held, which tests of their own cover.
    return st.lists(
        st.lists(st.one_of(put, put, delete), min_size=1, max_size=3).map(dict).map(Step), max_size=30
    )


def _batches(steps: list[Step]) -> list[tuple[tuple[StoreKeyChange, ...], int]]:
    """Steps as batches, from revision 2 on; the clock moves and the epoch is set, as in real life."""
    epoch = codec.encode(Epoch(number=1, cluster_id=CLUSTER_ID))
    batches: list[tuple[tuple[StoreKeyChange, ...], int]] = [((StoreKeyChange("epoch", epoch, 2),), 2)]
    for revision, step in enumerate(steps, 3):
        clock = StoreKeyChange("clock", codec.encode(float(revision)), revision)
        changes = tuple(StoreKeyChange(key, value, revision) for key, value in step.changes.items())
        batches.append(((*changes, clock), revision))
    return batches


def _listing(batches: list[tuple[tuple[StoreKeyChange, ...], int]]) -> Listing:
    live: dict[str, Entry] = {}
    for changes, revision in batches:
        for change in changes:
            if change.value is None:
                live.pop(change.key, None)
            else:
                created = live[change.key].create_revision if change.key in live else revision
                live[change.key] = Entry(change.key, change.value, revision, created)
    return Listing(tuple(live[key] for key in sorted(live)), batches[-1][1], CLUSTER_ID)


def _fold(world: World, batches: list[tuple[tuple[StoreKeyChange, ...], int]]) -> World:
    for changes, revision in batches:
        world = fold_batch(world, changes, revision)
    return world


@given(_steps())
def test_replaying_events_gives_the_same_state_as_listing_the_final_keys(steps: list[Step]) -> None:
    batches = _batches(steps)
    world = _fold(World(), batches)
    assert world == fold_listing(World(), _listing(batches))
    assert world.position == Position(1, batches[-1][1])
    assert not world.rejected
    assert not world.held


@given(_steps(), st.integers(0, 30))
def test_a_relist_in_the_middle_equals_the_history_it_replaces(steps: list[Step], at: int) -> None:
    batches = _batches(steps)
    at = min(at, len(batches) - 1)
    world = _fold(World(), batches[: at + 1])
    gone = set(world.documents) - set(_fold(World(), batches).documents)
    relisted = fold_listing(world, _listing(batches))
    if len(gone) <= 3:
        assert relisted == _fold(World(), batches)


@given(_steps(), st.data())
def test_duplicate_events_do_not_change_the_state(steps: list[Step], data: st.DataObject) -> None:
    batches = _batches(steps)
    world = _fold(World(), batches)
    again = data.draw(st.lists(st.sampled_from(batches), max_size=10))
    assert _fold(world, again) is world
    assert fold_listing(world, _listing(batches)) == world


@given(_steps(), st.data())
def test_an_undecodable_value_keeps_the_last_good_record(steps: list[Step], data: st.DataObject) -> None:
    batches = _batches(steps)
    world = _fold(World(), batches)
    readable = {k: v for k, v in world.revisions.items() if not k.startswith(("trust/", "overrides/_"))}
    key = data.draw(st.sampled_from(sorted(readable)))
    bad = data.draw(st.sampled_from([b"", b"{", b'"x"', b"[1]", b"\xff", b"[" * 100_000]))
    revision = world.position.revision + 1
    spoilt = fold_batch(world, [StoreKeyChange(key, bad, revision)], revision)
    assert spoilt.rejected[key].startswith(f"{key}: ")
    assert spoilt.revisions == world.revisions.set(key, revision)
    assert dict(records_of(spoilt)) == dict(records_of(world))
    cured = fold_batch(spoilt, [StoreKeyChange(key, None, revision + 1)], revision + 1)
    assert not cured.rejected
    assert key not in cured.revisions


@settings(max_examples=tries(50))
@given(_steps())
def test_state_round_trips_through_the_state_file_except_for_signals(steps: list[Step]) -> None:
    world = _fold(World(), _batches(steps))
    assert load_world(dump_world(world)) == without_signals(world)


@given(_steps(), _steps())
def test_changed_keys_lists_every_written_key_and_no_untouched_key(
    steps: list[Step], more: list[Step]
) -> None:
    batches = _batches([*steps, *more])
    before = _fold(World(), batches[: len(steps) + 1])
    after = _fold(World(), batches)
    touched = {change.key for changes, _ in batches[len(steps) + 1 :] for change in changes}
    changed = changed_keys(before, after)
    assert changed <= touched
    assert {key for key in touched if codec.parse_store_key(key) and key in after.revisions} <= changed
