# SPDX-License-Identifier: Apache-2.0
"""Validation of the Rollout resource, and the findings of `gtm analyze`."""

import pytest

from gtm.policy.analysis.rules import analyze
from gtm.policy.load import load_documents
from gtm.routing.rollout.commands import start_errors
from tests.unit.routing.rollout.fleet import MOVE, RESOURCE, SUBSETS, WAVES, RolloutFleet, manifest


def findings(fleet):
    return [each for each in analyze(list(fleet.world.documents.values())) if each.rule == "invalid-rollouts"]


@pytest.mark.parametrize(
    ("spec", "words"),
    [
        ("", "either subsets or clusters"),
        (f"{SUBSETS}, {MOVE}", "either subsets or clusters"),
        ("subsets: {from: v1, to: v1}", "must differ"),
        ("clusters: {from: [eu], to: [eu, us]}", "eu is also in `from`"),
        (MOVE + ", waves: [{clusters: [eu]}]", "only be set with subsets"),
        (SUBSETS + ", waves: [{clusters: [eu]}, {clusters: [eu]}]", "more than once"),
        (SUBSETS + ", steps: [{weight: 50}, {weight: 50}, {weight: 100}]", "must increase"),
        (SUBSETS + ", steps: [{weight: 5}, {weight: 50}]", "weight 100"),
        (SUBSETS + ", steps: [{weight: 100}]", "steps"),
        (SUBSETS + ", steps: [{weight: 5, bake: 60}, {weight: 100}]", "duration"),
        (SUBSETS + ", checks: {ignoreStatuses: [200]}", "status from 400 to 599"),
        (SUBSETS + ", checks: {ignoreStatuses: [3xx]}", "status from 400 to 599"),
        (SUBSETS + ", checks: {ignoreStatuses: [4x]}", "status from 400 to 599"),
    ],
)
def test_an_invalid_rollout_is_rejected(spec, words):
    documents, found = load_documents(manifest("Rollout", "next", f"service: web, {spec}"))
    assert not documents
    assert words in "\n".join(map(str, found))


@pytest.mark.parametrize(
    ("spec", "message"),
    [
        (f"service: web, {WAVES}", None),
        (f"service: web, {MOVE}", None),
        (f"service: wbe, {MOVE}", "there is no GlobalService shop/wbe"),
        ("service: web, subsets: {from: v1, to: v3}", "shop/web has no subset v3"),
        ("service: web, clusters: {from: [eu], to: [sa]}", "there is no Cluster sa"),
        (f"service: web, {SUBSETS}, waves: [{{clusters: [sa]}}]", "there is no Cluster sa"),
    ],
)
def test_unknown_names_are_reported_and_prevent_a_start(spec, message):
    fleet = RolloutFleet(start=False)
    fleet.apply("Rollout", "next", spec)
    expected = [message] if message else []
    assert [each.message for each in findings(fleet)] == expected
    errors = start_errors(fleet.world, fleet.world.documents[RESOURCE])
    assert [each.partition(": ")[2] for each in errors] == expected


def test_two_rollouts_of_one_service_are_reported():
    fleet = RolloutFleet(start=False)
    fleet.apply("Rollout", "other", f"service: web, {MOVE}")
    (found,) = findings(fleet)
    assert (found.document, "Rollout next also moves" in found.message) == ("Rollout/shop/other", True)


def test_subsets_need_an_http_port():
    fleet = RolloutFleet(start=False)
    fleet.apply("GlobalService", "web", "ports: [{name: db, port: 5432, protocol: TCP}]")
    assert "no HTTP or gRPC port" in findings(fleet)[0].message
