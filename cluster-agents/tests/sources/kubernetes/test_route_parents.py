# SPDX-License-Identifier: Apache-2.0
"""Routes that move between Gateways and ListenerSets."""

import asyncio

import msgspec
import pytest

from gtm.incidents.compute import compute_incidents
from gtm.kubernetes.objects import ObjectChange
from gtm.model.ids import ServiceKey
from gtm.model.report import UnresolvedParent
from gtm_agent.kubernetes.ingress_types import KubeGateway, KubeListenerSet, KubeRoute
from gtm_agent.sources.kubernetes._route_parents import ParentHistory
from tests.support.ingress_clusters import EXPORTED, IngressCluster, first_cycle, fleet_world, zone
from tests.support.waiting import until

HOST = "shop.example.com"
FRONT = {"name": "front", "namespace": "infra"}
AT_GATEWAY, AT_SET = ("192.0.2.7:80",), ("192.0.2.7:443",)


def change(kind, name, namespace="shop", labels=None, **fields):
    metadata = {"namespace": namespace, "name": name, "labels": labels}
    return ObjectChange(ServiceKey(namespace, name), msgspec.convert({"metadata": metadata, **fields}, kind))


def with_pods(parent_history=None):
    cluster = IngressCluster(parent_history=parent_history)
    cluster.pods("web", "ready")
    return cluster


def gateway(allowed="All", name="front", address="192.0.2.7"):
    spec = {"listeners": [{"name": "http", "port": 80, "protocol": "HTTP"}]}
    if allowed:
        spec["allowedListeners"] = {"namespaces": {"from": allowed}}
    status = {"addresses": [{"value": address}]}
    return change(KubeGateway, name, "infra", EXPORTED, spec=spec, status=status)


def listener_set(accepted="Unknown"):
    listeners = [{"name": "https", "port": 443, "protocol": "HTTPS", "hostname": HOST}]
    status = {"conditions": [{"type": "Accepted", "status": accepted}]}
    return change(KubeListenerSet, "own", spec={"parentRef": FRONT, "listeners": listeners}, status=status)


def attach(cluster, *parents):
    spec = {
        "parentRefs": parents,
        "hostnames": [HOST],
        "rules": [{"backendRefs": [{"name": "web", "port": 80}]}],
    }
    cluster.inventory.route_index.update_routes("HTTPRoute", [change(KubeRoute, "shop", spec=spec)])


def serving():
    cluster = with_pods()
    cluster.inventory.route_index.update_gateways([gateway()])
    attach(cluster, FRONT)
    return cluster


def state(cluster):
    report = cluster.report("shop")
    return report.served.public, report.exposure.unresolved_parents


@pytest.mark.parametrize("kind", ["ListenerSet", "XListenerSet"])
def test_a_route_stays_served_when_it_moves_before_its_listener_set_exists(kind):
    cluster = serving()
    attach(cluster, {"kind": kind, "name": "own"})
    assert state(cluster) == (AT_GATEWAY, (UnresolvedParent(HOST, f"{kind} shop/own"),))
    cluster.inventory.route_index.update_listener_sets(kind, [listener_set()])
    assert state(cluster) == (AT_SET, ())
    cluster.inventory.route_index.update_gateways([gateway(address="192.0.2.8")])
    assert state(cluster) == (("192.0.2.8:443",), ())


@pytest.mark.parametrize(
    ("allowed", "accepted", "is_served"),
    [
        ("All", "Unknown", True),
        ("All", "False", False),
        ("", "Unknown", False),
        ("Same", "Unknown", False),
        ("Selector", "Unknown", False),
        ("Selector", "True", True),
    ],
)
def test_a_new_route_is_exported_only_if_the_gateway_admits_its_listener_set(allowed, accepted, is_served):
    cluster = with_pods()
    attach(cluster, {"kind": "ListenerSet", "name": "own"})
    cluster.inventory.route_index.update_listener_sets("ListenerSet", [listener_set(accepted)])
    cluster.inventory.route_index.update_gateways([gateway(allowed)])
    assert bool(cluster.reports()) == is_served


@pytest.mark.parametrize("moves_while_stopped", [False, True])
async def test_a_restarted_agent_keeps_the_previous_gateway(tmp_path, moves_while_stopped):
    path, missing = tmp_path / "parents.json", {"kind": "ListenerSet", "name": "own"}
    history = ParentHistory(path)
    cluster = with_pods(history)
    cluster.inventory.route_index.update_gateways([gateway()])
    attach(cluster, FRONT)
    assert state(cluster) == (AT_GATEWAY, ())
    if not moves_while_stopped:
        attach(cluster, missing)
    saving = asyncio.create_task(history.saved.run())
    await until(path.exists)
    saving.cancel()

    restarted = with_pods(ParentHistory(path))
    attach(restarted, missing)  # Routes may be listed before their Gateways.
    restarted.inventory.route_index.update_gateways([gateway()])
    assert state(restarted) == (AT_GATEWAY, (UnresolvedParent(HOST, "ListenerSet shop/own"),))
    attach(restarted, {"kind": "Service", "name": "web"})
    attach(restarted, missing)
    assert not restarted.reports()


def test_an_exported_route_without_any_gateway_reports_its_parent():
    cluster = with_pods()
    cluster.route("shop", HOST, ["missing"], {"backendRefs": [{"name": "web", "port": 80}]}, EXPORTED)
    assert not cluster.reports()
    assert "finds no Gateway for Gateway shop/missing" in str(cluster.inventory.errors)


def test_the_addresses_of_a_deleted_gateway_are_not_kept():
    cluster = serving()
    attach(cluster, {"kind": "Unknown", "name": "own"})
    assert state(cluster)[0] == AT_GATEWAY
    cluster.inventory.route_index.update_gateways([ObjectChange(ServiceKey("infra", "front"), None)])
    assert not cluster.reports()


def test_a_route_that_moves_to_a_mesh_parent_is_withdrawn():
    cluster = serving()
    attach(cluster, {"kind": "Service", "name": "web"})
    assert not cluster.reports()


def test_a_parent_that_never_resolved_does_not_keep_a_removed_gateway():
    cluster, second, elsewhere = serving(), FRONT | {"name": "second"}, {"name": "elsewhere"}
    cluster.inventory.route_index.update_gateways([gateway(name="second", address="192.0.2.9")])
    attach(cluster, FRONT, second, elsewhere)
    attach(cluster, FRONT, elsewhere)
    assert state(cluster) == (AT_GATEWAY, ())


@pytest.mark.parametrize("service_per_host", [False, True])
def test_an_unresolved_parent_is_an_incident(service_per_host):
    def summaries():
        cycle = first_cycle(fleet_world({"eu": cluster.reports()}, zone(servicePerHost=service_per_host)))
        incidents = compute_incidents(cycle.world, cycle.plan)
        return [each.summary for each in incidents if each.kind == "route-parent-unresolved"]

    cluster = serving()
    assert summaries() == []
    attach(cluster, {"kind": "ListenerSet", "name": "own"})
    assert summaries() == ["the agent in eu finds no Gateway for the routes attached to ListenerSet shop/own"]
