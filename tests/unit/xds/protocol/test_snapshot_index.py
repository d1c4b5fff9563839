# SPDX-License-Identifier: Apache-2.0
"""Indexing of snapshots and the history of changed names."""

from envoy.config.cluster.v3 import cluster_pb2

from gtm.model.ids import Position
from gtm.xds.protocol.snapshot_index import NEVER, IndexedSnapshot, eds_resource_name, index_snapshot
from gtm.xds.resource import CLUSTER, ENDPOINT, Resource, make_resource, make_snapshot


def _view(previous: IndexedSnapshot | None, **versions: str) -> IndexedSnapshot:
    resources = [Resource(ENDPOINT, name, version, b"") for name, version in versions.items()]
    return index_snapshot(previous, make_snapshot(Position(1, 1), resources))


def test_an_unchanged_type_keeps_its_object() -> None:
    first = _view(None, a="1")
    assert _view(first, a="1").of(ENDPOINT) is first.of(ENDPOINT)


def test_changes_add_up_over_steps() -> None:
    first = _view(None, a="1", b="1", c="1")
    serial = first.of(ENDPOINT).change_serial
    second = _view(first, a="2", b="1", c="1")
    third = _view(second, a="2", c="1")
    assert third.of(ENDPOINT).changed_since(serial) == frozenset({"a", "b"})
    assert third.of(ENDPOINT).changed_since(second.of(ENDPOINT).change_serial) == frozenset({"b"})
    assert third.of(ENDPOINT).changed_since(third.of(ENDPOINT).change_serial) == frozenset()
    assert third.of(ENDPOINT).changed_since(NEVER) is None


def test_a_type_that_appears_later_is_a_change() -> None:
    empty = index_snapshot(None, make_snapshot(Position(1, 1), []))
    serial = empty.of(ENDPOINT).change_serial
    assert _view(empty, a="1").of(ENDPOINT).changed_since(serial) == frozenset({"a"})


def test_a_history_too_long_ago_means_compare_everything() -> None:
    view = first = _view(None, a="0")
    for version in range(1, 40):
        view = _view(view, a=str(version))
    assert view.of(ENDPOINT).changed_since(first.of(ENDPOINT).change_serial) is None


def test_a_vanished_type_is_empty() -> None:
    first = _view(None, a="1")
    gone = index_snapshot(first, make_snapshot(Position(1, 2), []))
    assert gone.of(ENDPOINT).resources == {}
    assert gone.of(ENDPOINT).changed_since(first.of(ENDPOINT).change_serial) == frozenset({"a"})


def test_the_name_under_which_a_cluster_asks_for_endpoints() -> None:
    eds = cluster_pb2.Cluster(name="c", type=cluster_pb2.Cluster.EDS)
    assert eds_resource_name(make_resource(CLUSTER, "c", eds)) == "c"
    eds.eds_cluster_config.service_name = "other"
    assert eds_resource_name(make_resource(CLUSTER, "c", eds)) == "other"
    static = cluster_pb2.Cluster(name="c", type=cluster_pb2.Cluster.STATIC)
    assert eds_resource_name(make_resource(CLUSTER, "c", static)) is None
