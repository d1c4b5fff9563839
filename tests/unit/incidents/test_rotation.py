# SPDX-License-Identifier: Apache-2.0
"""A recovery is reported only while it keeps traffic away."""

import pytest
from msgspec.structs import replace

from gtm.model.document import Routing, Servers
from gtm.model.persistent_map import Map
from gtm.model.report import ServersReport
from gtm.routing.simulation.scenarios import settle_and_plan
from tests.support.fleet_records import WEB, report
from tests.unit.incidents.test_compute import settled
from tests.unit.routing import worlds


def restarted(world, cluster, **served):
    """Remove a cluster's endpoints and bring them back."""
    for total in (0, 4):
        record = report(cluster, total, total)
        record = replace(record, served=replace(record.served, **served))
        services = Map({WEB: world.services[WEB].set(cluster, record)})
        world, _ = settle_and_plan(None, world.evolve(services=services, clock=world.clock + 5))
    return world


def test_a_restart_of_an_internal_service_in_its_only_cluster_leaves_no_incident():
    world = restarted(worlds.world(Routing(), healthy={"eu": 10}), "eu", public=())
    assert settled(world) == []
    assert not world.service_ledgers[WEB].out


@pytest.mark.parametrize(("failback", "kinds"), [("auto", []), ("manual", ["awaiting-failback"])])
def test_a_listener_that_does_not_serve_the_service_is_not_awaited(failback, kinds):
    world = restarted(worlds.world(Routing(failback=failback)), "eu", public=())
    assert [incident.kind for incident in settled(world.evolve(clock=world.clock + 100))] == kinds


def test_a_ramp_without_another_cluster_does_not_claim_that_traffic_is_elsewhere():
    world = restarted(worlds.world(Routing(), healthy={"eu": 10, "us": 10}), "eu")
    assert "elsewhere" in settled(world)[0].effect
    (incident,) = settled(world.evolve(services=Map({WEB: world.services[WEB].delete("us")})))
    assert "elsewhere" not in incident.effect


def test_a_recovering_standby_has_no_traffic_that_is_served_elsewhere():
    world = worlds.world(Routing(strategy="failover", order=("eu", "us", "ap")))
    (standby,) = settled(restarted(world, "us"))
    assert standby.kind == "recovering"
    assert standby.effect == "us is a standby, and a preferred cluster serves that traffic."
    assert "elsewhere" in settled(restarted(world, "eu"))[0].effect


@pytest.mark.parametrize(("drained", "ignored"), [(True, ""), (True, "the file wins"), (False, "")])
def test_a_cluster_whose_servers_are_drained_needs_no_repair(drained, ignored):
    endpoints = [
        {"cluster": "eu", "address": "192.0.2.10", "port": 9000},
        {"cluster": "us", "address": "192.0.2.20", "port": 9000, "drained": drained},
    ]
    servers = Servers(metadata={"namespace": WEB.namespace, "name": WEB.name}, spec={"endpoints": endpoints})
    world = worlds.world(Routing(strategy="failover", order=("eu", "us", "ap")))
    empty = replace(report("us", 0, 0), servers=ServersReport(digest="list", ignored=ignored))
    world = world.evolve(
        documents=world.documents.set(servers.key, servers),
        services=Map({WEB: world.services[WEB].set("us", empty)}),
    )
    (incident,) = settled(settle_and_plan(None, world)[0])
    if drained and not ignored:
        command = f"gtm server add {WEB} 192.0.2.20:9000 --cluster us --undrain"
        assert incident.summary.endswith(": its servers are drained")
        assert incident.next_step == f"To return a drained server, run `{command}`."
    else:
        assert incident.summary.endswith(": it lists no endpoints")
