# SPDX-License-Identifier: Apache-2.0
"""How lineages rank, and what a state keeps when it moves between them."""

from gtm.model.lineage import Lineage, Takeover, descend_from
from gtm.model.world import World
from gtm.store import codec, keys
from gtm.store.codec import Epoch
from gtm.store.epochs import with_new_lineage
from gtm.store.fold import fold_listing
from gtm.store.known_lineages import KnownLineages
from gtm.store.protocol import Entry, Listing
from tests.support.gateway_world import cluster_document

ORIGINAL = Lineage()


def taken_over(name, *parents):
    takeover = Takeover(id=name, site=name, fork_revision=20)
    return descend_from(parents, lineage_id=name, epoch=2, takeover=takeover, cluster_ids=[1])


def restored(name, parent):
    return descend_from([parent], lineage_id=name, epoch=9, takeover=parent.takeover, cluster_ids=[1])


def listing(lineage, revision, clusters):
    documents = [cluster_document(name, f"{name}.test") for name in clusters]
    entries = [Entry(keys.document(document.key), codec.encode(document), 1) for document in documents]
    epoch = Epoch(number=lineage.epoch or 1, cluster_id=1, lineage=lineage)
    return Listing((*entries, Entry(keys.EPOCH, codec.encode(epoch), epoch.number)), revision, 1)


def test_lost_sites_cannot_promote_their_store_with_restores():
    first = taken_over("first", ORIGINAL)
    live = taken_over("second", first)
    for number in range(100):
        live = restored(str(number), live)
    assert len(live.ancestors) < 100
    for lost in (ORIGINAL, first, restored("a", ORIGINAL), restored("b", first)):
        assert live.supersedes(lost)
        assert not lost.supersedes(live)


def test_a_conflict_outlasts_restores_and_restarts_until_a_side_is_kept(tmp_path):
    eu, us = taken_over("eu", ORIGINAL), taken_over("us", ORIGINAL)
    KnownLineages(tmp_path).follow(eu)
    known = KnownLineages(tmp_path)
    known.follow(restored("a", us))
    assert known.followed == eu
    kept = taken_over("kept", us, eu)
    known.follow(kept)
    assert (known.followed, known.latest) == (kept, (kept,))


def test_a_corrupt_file_does_not_prevent_a_start(tmp_path):
    (tmp_path / "lineage").write_bytes(b"\xff{")
    assert KnownLineages(tmp_path).latest == ()


def test_an_epoch_that_a_returning_planner_raises_causes_no_pending_deletions():
    live = taken_over("us", ORIGINAL)
    survivor = fold_listing(World(), listing(live, 30, "ab"))
    raised = with_new_lineage(Epoch(number=8, cluster_id=1, lineage=live), World(), live, "raised")
    after = fold_listing(survivor, listing(raised.lineage, 40, "a"))
    assert (list(after.clusters()), after.position.epoch) == (["a"], 8)


def test_a_takeover_does_not_confirm_an_earlier_bulk_deletion():
    world = fold_listing(World(), listing(ORIGINAL, 5, "abcde"))
    world = fold_listing(world, listing(ORIGINAL, 10, "az"))
    after = fold_listing(world, listing(taken_over("us", ORIGINAL), 30, "a"))
    assert "".join(after.clusters()) == "abcde"
