# SPDX-License-Identifier: Apache-2.0
"""Which etcd members count as left behind. The fleet has the clusters eu and us."""

import pytest

from gtm.incidents.control_plane import etcd_incidents
from gtm.incidents.facts import LocalProcessHealth
from gtm.installer.incident_baseline import FleetIncidentStatus, PreUpgradeIncidents, new_incident_summaries
from gtm.model.document import Witness
from gtm.model.report import ClusterProfile
from gtm.model.world import World
from gtm.routing.compute import compute_plan
from gtm.store import keys
from gtm.store.fold import restore_world
from tests.support.gateway_world import cluster_document

CHART = {"is_on_kubernetes": True, "has_chart_etcd": True}
EXTERNAL = {"is_on_kubernetes": True}


def orphaned(members, facts, *, witness=False, reports=False):
    """`witness` and `reports` belong to the site ap, which has no Cluster."""
    documents = [cluster_document(name, f"{name}.test") for name in ("eu", "us")]
    if witness:
        spec = {"site": "ap", "region": "ap"}
        documents.append(Witness.model_validate({"metadata": {"name": "ap-witness"}, "spec": spec}))
    records = {keys.document(document.key): document for document in documents}
    records |= {keys.profile("ap"): ClusterProfile()} if reports else {}
    world = restore_world(World(), records)
    found = etcd_incidents(
        world, LocalProcessHealth(etcd_voters=members.split(), **facts), compute_plan(world)[0]
    )
    return [incident for incident in found if incident.kind == "etcd-member-orphaned"]


@pytest.mark.parametrize(
    ("members", "facts", "state", "is_reported"),
    [
        pytest.param("eu us ap", CHART, {"witness": True, "reports": True}, True, id="deleted Cluster"),
        pytest.param("eu us ap", {}, {"reports": True}, True, id="deleted Cluster on machines"),
        pytest.param("eu us ap", CHART, {}, True, id="unknown member"),
        pytest.param("eu us ap", CHART, {"witness": True}, False, id="tie-breaker"),
        pytest.param("eu us", CHART, {"reports": True}, False, id="member removed too"),
        pytest.param("eu us ap", EXTERNAL, {"reports": True}, False, id="external, named after sites"),
        pytest.param("eu us arbiter", {}, {}, False, id="external with an arbiter"),
        pytest.param("etcd-0 etcd-1 etcd-2", {}, {"reports": True}, False, id="external"),
    ],
)
def test_a_member_without_a_site_is_reported(members, facts, state, is_reported):
    expected = ["etcd-member-orphaned/ap"] if is_reported else []
    assert [incident.id for incident in orphaned(members, facts, **state)] == expected


def test_it_stops_no_upgrade():
    (incident,) = orphaned("us ap", CHART)
    status = FleetIncidentStatus(incidents=(incident,))
    assert new_incident_summaries(status, PreUpgradeIncidents()) == []
