# SPDX-License-Identifier: Apache-2.0
"""Everything that is older than the minimum version is one critical incident."""

import pytest
from msgspec.structs import replace

from gtm.incidents.compute import compute_incidents
from gtm.model.incident import IncidentSeverity
from gtm.model.persistent_map import Map
from gtm.model.report import GatewayStatus
from gtm.routing.compute import compute_plan
from tests.support.single_active_fleet import fleet


def incidents(world):
    return [
        each for each in compute_incidents(world, compute_plan(world)[0]) if each.kind == "version-too-old"
    ]


def with_version(world, name, version):
    return world.evolve(
        heartbeats=world.heartbeats.set(name, replace(world.heartbeats[name], version=version))
    )


def with_gateway(world, cluster, **fields):
    return world.evolve(gateways=world.gateways.set(cluster, Map(gw=GatewayStatus(connected=True, **fields))))


@pytest.mark.parametrize(
    ("version", "count"),
    [("0.8.9", 1), ("0.1.0", 1), ("0.9.0.dev0", 0), ("0.9.0", 0), ("0.10.0.dev0", 0), ("1.0.0", 0)],
)
def test_a_development_build_counts_as_its_release(version, count):
    assert len(incidents(with_version(fleet(), "eu", version))) == count


def test_processes_and_bootstraps_share_one_incident():
    (incident,) = incidents(with_gateway(with_version(fleet(), "eu", "0.7.0"), "us", old_bootstrap=True))
    assert incident.severity is IncidentSeverity.CRITICAL
    assert incident.summary.endswith("eu (0.7.0), the bootstrap of gateway us/gw")
    assert incident.clusters == ("eu", "us")


def test_the_last_report_of_a_dead_or_deleted_cluster_is_no_incident():
    world = with_gateway(with_gateway(fleet(), "us", old_bootstrap=True), "gone", old_bootstrap=True)
    assert not incidents(world.evolve(heartbeats=world.heartbeats.delete("us")))
