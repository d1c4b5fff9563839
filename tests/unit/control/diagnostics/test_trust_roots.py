# SPDX-License-Identifier: Apache-2.0
"""What `gtm doctor` says about the clusters' root CAs."""

import time
from datetime import timedelta

import pytest

from gtm.control.diagnostics.doctor import DoctorInput, bundles, identities
from gtm.control.diagnostics.trust_roots import root_outlook
from gtm.identity.trust_bundle import bundle_from_pem, render_bundle
from gtm.model.persistent_map import Map
from gtm.model.vote import WitnessHeartbeat
from gtm.model.world import World
from tests.support.company_pki import new_ca
from tests.support.gateway_world import cluster_document

HOUR_S = 3600


def world_of(**cas_by_cluster):
    documents = [cluster_document(name, f"{name}.example.com") for name in cas_by_cluster]
    published = {
        name: render_bundle(bundle_from_pem(b"".join(ca.pem for ca in cas), f"{name}.example.com"))
        for name, cas in cas_by_cluster.items()
    }
    return World(documents=Map({document.key: document for document in documents}), bundles=Map(published))


def findings(rule, world):
    return [f"{each.message}: {each.fix}" for each in rule(DoctorInput(world=world, now_s=0, heartbeat_s=5))]


def test_separate_long_lived_roots_are_no_risk():
    assert not findings(bundles, world_of(eu=[new_ca("Root")], us=[new_ca("Root")]))


def test_clusters_below_one_root_are_reported_together():
    root = new_ca("Root")
    world = world_of(eu=[new_ca("eu", parent=root), root], us=[root], ap=[new_ca("ap")])
    (finding,) = findings(bundles, world)
    assert finding.startswith("eu, us share a root CA")


def test_an_older_agents_bundle_without_a_root_is_reported():
    (finding,) = findings(bundles, world_of(eu=[new_ca("Issuer", parent=new_ca("Top"))], us=[new_ca("us")]))
    assert finding.startswith("calls to and from eu fail")
    assert "add the certificate of 'CN=Top'" in finding


def test_unusable_and_rejected_identity_files_are_reported():
    heartbeats = {
        "eu": WitnessHeartbeat(instance="a", sequence=1, unusable_identity="ca.crt: lacks the root; add it"),
        "us": WitnessHeartbeat(instance="b", sequence=1, identity_fault="tls.crt: wrong key"),
    }
    unusable, rejected = findings(identities, World(heartbeats=Map(heartbeats)))
    assert unusable == "the gateways of eu cannot use their identity files: ca.crt: lacks the root: add it"
    assert rejected.startswith("us keeps its previous identity")


def test_a_heartbeat_names_the_fix_of_unusable_identity_files():
    fix = "add the certificate of 'CN=Top; Inc'"
    heartbeat = WitnessHeartbeat(
        instance="a",
        sequence=1,
        unusable_identity=f"ca.crt: lacks the root; {fix}",
        unusable_identity_fix=fix,
    )
    (problem,) = identities(DoctorInput(world=World(heartbeats=Map(eu=heartbeat)), now_s=0, heartbeat_s=5))
    assert problem.message.endswith("ca.crt: lacks the root")
    assert problem.fix == fix


def test_the_newest_root_of_the_first_cluster_to_rotate_limits_an_etcd_outage():
    roots = [new_ca("SPIRE", lifetime=timedelta(hours=hours)) for hours in (12, 24)]
    world = world_of(eu=[new_ca("eu")], us=roots)
    outlook = root_outlook(world, time.time())
    assert (outlook.cluster, outlook.survives_s) == ("us", pytest.approx(20 * HOUR_S, abs=HOUR_S / 2))
    (finding,) = findings(bundles, world)
    assert finding.startswith("the roots of us last under 30 days")


def test_one_cluster_needs_no_roots_from_etcd():
    world = world_of(eu=[new_ca("SPIRE", lifetime=timedelta(hours=24))])
    assert (root_outlook(world, time.time()), findings(bundles, world)) == (None, [])
