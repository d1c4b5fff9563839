# SPDX-License-Identifier: Apache-2.0
"""Several clusters sync copies of one manifest."""

import itertools
import random

import pytest

from gtm.model.ids import DocumentKey
from gtm.model.sync_record import COPIES, deleted_copy
from gtm.sync.copies import SyncContext
from gtm.sync.orphans import with_held_orphans
from gtm.sync.reconcile import ADOPT, compute_sync_diff
from gtm.sync.rollouts import START, pending_trigger, with_recorded_trigger
from gtm.sync.status import render_status
from tests.support.gateway_world import cluster_document
from tests.unit.sync.test_reconcile import KINDS, WEB, service

CLUSTERS = ("eu", "us", "ap")


class Fleet:
    """Three clusters that start with shop/web on port 1. The port stands for the manifest's version."""

    def __init__(self):
        self.objects = {name: {} for name in CLUSTERS}
        self.deleted = {name: set() for name in CLUSTERS}
        self.liveness = dict.fromkeys(CLUSTERS, "FRESH")
        self.outside, self.seen_as_members = [], set(CLUSTERS)
        self.stored, self.results = {}, {}
        self._uids = itertools.count()
        for name in CLUSTERS:
            self.apply(name, 1)

    @property
    def version(self):
        return self.stored[WEB]["spec"]["ports"][0]["port"] if WEB in self.stored else None

    @property
    def is_held(self):
        return deleted_copy(self.stored[WEB]["metadata"]["annotations"]) is not None

    @property
    def conflicts(self):
        return {name for name, result in self.results.items() if result and not result.accepted}

    def apply(self, cluster, version, name="web", labels=None, **annotations):
        manifest = service(name, version, **annotations)
        before = self.objects[cluster].get(name, {}).get("metadata", {})
        manifest["metadata"] |= {
            "uid": before.get("uid") or str(next(self._uids)),
            "generation": before.get("generation", 0) + 1,
            "labels": labels or {},
        }
        self.objects[cluster][name] = manifest
        return self.settle()

    def delete(self, cluster):
        self.objects[cluster].pop("web", None)
        self.deleted[cluster].add(WEB)
        return self.settle()

    def settle(self):
        """Sync the reachable clusters until none writes, and return the version in effect."""
        for _ in range(5):
            reachable = [name for name, state in self.liveness.items() if state == "FRESH"]
            if not sum(map(self.sync, reachable + self.outside)):
                return self.version
        raise AssertionError("the clusters keep overwriting each other")

    def sync(self, cluster):
        context = SyncContext(
            liveness_by_cluster=self.liveness,
            seen_deleted=self.deleted[cluster],
            was_member=cluster in self.seen_as_members,
        )
        diff = compute_sync_diff(
            self.objects[cluster].values(), self.stored.values(), cluster, KINDS, context
        )
        diff = with_held_orphans(diff)
        self.stored |= diff.to_write
        for key in diff.to_delete:
            del self.stored[key]
        self.results[cluster] = diff.known_results.get(WEB)
        return len(diff.to_write) + len(diff.to_delete)


@pytest.fixture
def fleet():
    return Fleet()


def test_copies_agree_although_deployment_tools_mark_them_differently(fleet):
    for name in CLUSTERS:
        fleet.apply(
            name, 1, labels={"app.kubernetes.io/instance": name}, **{"argocd.argoproj.io/tracking-id": name}
        )
    assert (fleet.version, fleet.conflicts) == (1, set())
    fleet.apply("us", 1, labels={"tier": "gold"})
    assert fleet.stored[WEB]["metadata"]["labels"] == {"tier": "gold"}, "policies select services by label"


@pytest.mark.parametrize("order", list(itertools.permutations(CLUSTERS)))
def test_a_staggered_rollout_never_moves_backwards(fleet, order):
    first, second, third = order
    assert (fleet.apply(first, 2), fleet.conflicts) == (2, {second, third})
    assert f"synced from cluster {first}" in fleet.results[second].message
    steps = [(first, 3), (second, 2), (third, 2), (second, 3), (third, 3)]
    assert {fleet.apply(*step) for step in steps} == {3}
    assert not fleet.conflicts


def test_a_revert_takes_effect(fleet):
    assert (fleet.apply("us", 2), fleet.apply("us", 1), fleet.conflicts) == (2, 1, set())


@pytest.mark.parametrize("order", list(itertools.permutations(CLUSTERS)))
def test_a_resource_is_deleted_with_its_last_copy(fleet, order):
    assert [fleet.delete(name) for name in order] == [1, 1, None]


def test_a_lost_cluster_blocks_no_edit_and_undoes_none_when_it_returns(fleet):
    fleet.apply("eu", 2)
    fleet.liveness["eu"] = "LOST"
    assert fleet.settle() == 2
    fleet.apply("eu", 3)
    assert fleet.apply("us", 4) == 4
    fleet.liveness["eu"] = "FRESH"
    assert (fleet.settle(), fleet.conflicts) == (4, {"eu", "ap"})


def test_the_copy_of_a_lost_cluster_keeps_the_resource(fleet):
    fleet.liveness["eu"] = "LOST"
    assert [fleet.delete("us"), fleet.delete("ap")] == [1, 1]
    assert not fleet.is_held


@pytest.mark.parametrize("events", [["forgotten"], ["rebuilt"], ["forgotten", "rebuilt"]])
def test_the_deletion_is_held_once_that_cluster_is_gone_and_the_object_cancels_it(fleet, events):
    fleet.liveness["eu"] = "LOST"
    fleet.delete("us"), fleet.delete("ap")
    for event in events:
        if event == "forgotten":
            del fleet.liveness["eu"]
        else:
            fleet.objects["eu"], fleet.liveness["eu"] = {}, "FRESH"
            fleet.apply("eu", 1, "cart")
        assert (fleet.settle(), fleet.is_held) == (1, True)
    assert (fleet.apply("us", 2), fleet.is_held) == (2, False)


def test_a_cluster_that_left_the_fleet_blocks_no_deletion(fleet):
    del fleet.liveness["eu"]
    assert [fleet.delete("us"), fleet.delete("ap")] == [1, None]


def _remove_while_its_sync_runs(fleet, cluster):
    del fleet.liveness[cluster]
    fleet.outside.append(cluster)


def test_the_running_sync_of_a_removed_cluster_keeps_and_changes_nothing(fleet):
    _remove_while_its_sync_runs(fleet, "eu")
    fleet.apply("us", 1, "cart")
    assert (fleet.settle(), fleet.apply("eu", 2)) == (1, 1)
    assert fleet.results["eu"].reason_code == "ClusterRemoved"
    assert [fleet.delete("us"), fleet.delete("ap")] == [1, None]
    fleet.liveness["eu"] = "FRESH"
    assert (fleet.settle(), fleet.conflicts) == (2, set())


@pytest.mark.parametrize("memory", ["record", "status"])
def test_a_restarted_sync_knows_that_its_cluster_was_removed(fleet, memory):
    _remove_while_its_sync_runs(fleet, "eu")
    if memory == "status":
        fleet.settle()
        manifest = fleet.objects["eu"]["web"]
        manifest["status"] = render_status(manifest, fleet.results["eu"], {}, "2026-01-01T00:00:00Z")
        assert manifest["status"]["conditions"][-1].items() >= {"type": "Stalled", "status": "True"}.items()
    fleet.seen_as_members.clear()
    assert (fleet.sync("eu"), fleet.results["eu"].reason_code) == (0, "ClusterRemoved")


def test_a_removed_cluster_that_is_the_only_source_keeps_syncing(fleet):
    fleet.delete("us"), fleet.delete("ap")
    _remove_while_its_sync_runs(fleet, "eu")
    assert (fleet.apply("eu", 2), fleet.delete("eu")) == (2, None)


def test_a_cluster_that_was_never_a_member_syncs_beside_the_members(fleet):
    fleet.objects["hub"], fleet.deleted["hub"] = {}, set()
    fleet.outside.append("hub")
    assert [fleet.apply("hub", 1), fleet.apply("hub", 2)] == [1, 2]


def test_a_cluster_can_restore_its_own_cluster_resource(fleet):
    _remove_while_its_sync_runs(fleet, "eu")
    fleet.objects["eu"]["eu"] = cluster_document("eu", "eu.test").model_dump(mode="json", by_alias=True)
    fleet.settle()
    assert DocumentKey("Cluster", "", "eu") in fleet.stored


def test_rebuilt_clusters_delete_nothing_while_their_objects_arrive(fleet):
    for name in CLUSTERS:
        fleet.objects[name].clear()
        assert [fleet.settle(), fleet.apply(name, 1, "cart"), fleet.apply(name, 1, "api")] == [1, 1, 1]


def test_a_deletion_counts_although_the_sync_process_missed_it(fleet):
    for name in CLUSTERS:
        fleet.apply(name, 1, "cart")
        del fleet.objects[name]["web"]
    assert fleet.settle() is None


@pytest.mark.parametrize("metadata", [{}, {"uid": "new", "generation": 9}], ids=["restored", "rebuilt"])
def test_an_old_copy_from_a_backup_does_not_take_effect(fleet, metadata):
    backup = fleet.objects["eu"]["web"]
    for name in CLUSTERS:
        fleet.apply(name, 2)
    backup["metadata"] |= metadata
    fleet.objects["eu"]["web"] = backup
    assert (fleet.settle(), fleet.conflicts) == (2, {"eu"})


def test_the_adopt_annotation_takes_over_once(fleet):
    steps = [("eu", 2), ("us", 3), ("eu", 4)]
    assert [fleet.apply(*step, **{ADOPT: "true"}) for step in steps] == [2, 3, 3]


@pytest.mark.parametrize("record", ["", "[]", '{"eu": 1}'])
def test_a_damaged_record_is_rebuilt(fleet, record):
    fleet.stored[WEB]["metadata"]["annotations"][COPIES] = record
    assert (fleet.settle(), fleet.apply("us", 2)) == (1, 2)


def test_a_late_copy_does_not_repeat_a_rollout(fleet):
    fleet.objects["eu"]["web"]["status"] = {"trigger": "a"}
    fleet.settle()
    late = [with_recorded_trigger(service(**{START: value}), fleet.stored[WEB], {}) for value in "ab"]
    assert [pending_trigger(manifest, {}) for manifest in late] == ["", "b"]


@pytest.mark.parametrize("seed", range(20))
def test_after_any_history_the_fleet_follows_what_all_clusters_have(fleet, seed):
    chance = random.Random(seed)
    for _ in range(20):
        name, action = chance.choice(CLUSTERS), chance.randrange(6)
        if action == 0:
            fleet.delete(name)
        elif action == 1:
            fleet.liveness[name] = chance.choice(["FRESH", "LOST"])
        elif action == 2:
            fleet.objects[name], fleet.deleted[name] = {}, set()
        else:
            fleet.apply(name, chance.randint(1, 4), **{ADOPT: "true" if action == 3 else "false"})
    fleet.liveness = dict.fromkeys(CLUSTERS, "FRESH")
    for name in CLUSTERS:
        fleet.apply(name, 2)
    assert (fleet.version, fleet.conflicts) == (2, set())
    assert [fleet.delete(name) for name in CLUSTERS] == [2, 2, None]
