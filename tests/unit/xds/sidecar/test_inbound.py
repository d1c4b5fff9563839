# SPDX-License-Identifier: Apache-2.0
"""Which services get inbound ports, and how they reach the agent."""

from dataclasses import replace

import pytest

from gtm.model.document import Sidecar
from gtm.model.world import World
from gtm.policy.analysis.rules import analyze
from gtm.policy.load import load_documents
from gtm.routing.compute import compute_plan
from gtm.store.fold import restore_world
from gtm.xds.assignment.receiver import PartialAssignment, read_marker
from gtm.xds.resource import ASSIGNMENT, SIDECAR
from gtm.xds.resources.names import MARKER
from gtm.xds.snapshot import assemble_assignment, prepare_translation
from tests.golden.render import read_input

SERVICE = """
apiVersion: gtm.internal/v1alpha1
kind: GlobalService
metadata: {namespace: shop, name: web}
spec: {ports: [{name: http, port: 80}, {name: admin, port: 81}]}
---
apiVersion: networking.istio.io/v1
kind: Sidecar
metadata: {namespace: shop, name: web}
spec: {workloadSelector: {labels: {app: %s}}, ingress: [%s]}
"""
IDENTITY = "---\n{apiVersion: gtm.internal/v1alpha1, kind: WorkloadIdentity, metadata: {name: default}}"
NAMED = '{port: {number: 9080, name: http}, defaultEndpoint: ":8080"}'


def test_removing_the_sidecar_resource_changes_only_the_digest_that_old_agents_ignore():
    world = restore_world(World(clock=1000.0), read_input("base")[0] | read_input("sidecar")[0])
    plan, _ = compute_plan(world)
    first = assemble_assignment(prepare_translation(world, plan), "eu")
    (key,) = world.documents_of(Sidecar)
    without = replace(world, documents=world.documents.delete(key))
    second = assemble_assignment(prepare_translation(without, plan, first.translation), "eu", first)
    assert [list(each.snapshot.of(SIDECAR)) for each in (first, second)] == [
        ["shop/web", "injected:shop/web"],
        ["injected:shop/web"],
    ]
    before, after = (each.snapshot.of(ASSIGNMENT)[MARKER] for each in (first, second))
    assert before.version != after.version
    assert read_marker(before).resources_digest == read_marker(after).resources_digest
    received = PartialAssignment.of(first.snapshot)
    assert received.complete().of(SIDECAR) == first.snapshot.of(SIDECAR)
    assert received.apply(SIDECAR, (), ["shop/web"]).complete() is None


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        (SERVICE % ("web", NAMED) + IDENTITY, []),
        (SERVICE % ("web", NAMED), ["spec.ingress"]),
        (SERVICE % ("other", NAMED) + IDENTITY, ["spec.ingress"]),
        (SERVICE % ("web", NAMED.replace("http", "other")) + IDENTITY, ["spec.ingress[0].port"]),
        (
            SERVICE % ("web", NAMED.replace(":8080", "unix:///a")) + IDENTITY,
            ["spec.ingress[0].defaultEndpoint"],
        ),
    ],
)
def test_a_port_without_a_listener_is_reported(text, expected):
    documents, findings = load_documents(text)
    assert findings == []
    assert [each.path for each in analyze(documents) if each.path.startswith("spec.ingress")] == expected
