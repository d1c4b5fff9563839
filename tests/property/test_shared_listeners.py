# SPDX-License-Identifier: Apache-2.0
"""A change to one service leaves the shared listeners and the other services alone.

The manifests come from the golden cases. Each state is compared with the state before a resource was added,
so equal results also cover deleting the resource, and changing it into that of another case.
"""

from functools import cache

import pytest
from envoy.config.listener.v3.listener_pb2 import Listener

from gtm.control.writes.plan_change import prepare
from gtm.model.ids import DocumentKey
from gtm.model.report import GatewayStatus
from gtm.model.world import World
from gtm.policy.load import load_documents
from gtm.routing.compute import compute_plan
from gtm.store import keys
from gtm.store.fold import restore_world
from gtm.xds.gates.envoy_gates import EnvoyGates
from gtm.xds.gateway.bootstrap_markers import MARKERS
from gtm.xds.gateway.localize import GatewayTlsKeyPairs, LocalGateway
from gtm.xds.listener_changes import LISTENER_KINDS, listener_replacement_warnings
from gtm.xds.patches.wasm_placeholders import with_extension_configs
from gtm.xds.pipeline import GatewayPipeline, ReplicaPipeline
from gtm.xds.resource import CLUSTER, LISTENER, SIDECAR
from gtm.xds.resources.http_filters.wasm import build_module_config
from gtm.xds.resources.names import ListenerName
from gtm.xds.snapshot import build_snapshot
from tests.golden.render import case_names, read_input

GATEWAY = LocalGateway(
    name="eu-gw", bind_address="192.0.2.1", egress_port=15001, ingress_port=15443, public_port=443
)
KEYS = GatewayTlsKeyPairs(certificate_chain=b"certificate", private_key=b"key")
BYSTANDER = """
apiVersion: gtm.internal/v1alpha1
kind: GlobalService
metadata: {namespace: bystander, name: app}
spec: {hosts: [bystander.example.com], ports: [{name: http, port: 80}]}
---
apiVersion: networking.istio.io/v1
kind: Sidecar
metadata: {namespace: bystander, name: app}
spec:
  workloadSelector: {labels: {app: app}}
  ingress: [{port: {number: 8080, name: http, protocol: HTTP}, defaultEndpoint: "127.0.0.1:9080"}]
"""
TOKENS = """
apiVersion: security.istio.io/v1
kind: RequestAuthentication
metadata: {namespace: shop, name: claims}
spec:
  jwtRules: [{issuer: a, jwksUri: "https://a.example/keys", outputPayloadToHeader: x-user}]
"""
PLUGIN = """
apiVersion: extensions.istio.io/v1alpha1
kind: WasmPlugin
metadata: {namespace: shop, name: login}
spec: {url: "oci://modules.example/login:%s"}
"""
LUA = """
apiVersion: networking.istio.io/v1alpha3
kind: EnvoyFilter
metadata: {namespace: %s, name: script}
spec:
  configPatches:
  - applyTo: HTTP_FILTER
    match:
      listener:
        filterChain:
          filter:
            name: envoy.filters.network.http_connection_manager
            subFilter: {name: envoy.filters.http.jwt_authn}
    patch:
      operation: INSERT_BEFORE
      value:
        name: envoy.filters.http.lua
        typed_config: {"@type": type.googleapis.com/envoy.extensions.filters.http.lua.v3.Lua}
"""


def records_of(text):
    documents, findings = load_documents(text)
    assert [str(finding) for finding in findings if finding.severity == "error"] == []
    return {keys.document(document.key): document for document in documents}


@cache
def fleet():
    """The base case with a bystander in every cluster, and without the service that the cases change."""
    records = read_input("base")[0] | records_of(BYSTANDER)
    for cluster in ("eu", "us", "ap"):
        exported = records[f"clusters/{cluster}/services/shop/web"]
        records[f"clusters/{cluster}/services/bystander/app"] = exported
    records["clusters/eu/gateways/eu-gw"] = GatewayStatus(connected=True, since_s=0)
    return {
        key: record for key, record in records.items() if key not in service_records(read_input("base")[0])
    }


def service_records(records):
    """Return the resources that belong to a namespace's services, GlobalServices first."""
    owned = {
        key: record
        for key, record in records.items()
        if hasattr(record, "metadata") and record.key.namespace not in {None, "", "istio-system"}
    }
    return dict(sorted(owned.items(), key=lambda item: item[1].key.kind != "GlobalService"))


def world_of(records):
    return restore_world(World(clock=1000.0), records)


def gateway_config(assignment):
    snapshot = GatewayPipeline().build(assignment, {GATEWAY: KEYS}, {})[GATEWAY.name]
    snapshot = with_extension_configs(snapshot, lambda plugin: build_module_config(plugin, b"module"))
    return ReplicaPipeline(EnvoyGates(GATEWAY.name, "")).adapt(snapshot, MARKERS)


def shared_parts(world):
    """Return everything that the bystander's connections depend on, in one gateway and its sidecars."""
    assignment = build_snapshot(world, compute_plan(world)[0], "eu")
    snapshot = gateway_config(assignment)
    parts = {name: cluster for name, cluster in snapshot.of(CLUSTER).items() if name.startswith("bystander/")}
    assert parts
    parts["sidecar"] = assignment.of(SIDECAR).get("bystander/app")
    for name in ("us|peer", "ap|peer"):
        parts[name] = snapshot.of(LISTENER)[name], snapshot.of(CLUSTER)[name]
    for name in ListenerName:
        listener = Listener.FromString(snapshot.of(LISTENER)[name].body)
        parts |= {
            f"{name} {chain.filter_chain_match}": chain.SerializeToString()
            for chain in listener.filter_chains
        }
        listener.ClearField("filter_chains")
        parts[name] = listener.SerializeToString()
    return parts


def changed_parts(before, after):
    """New parts, such as the filter chain of a new TCP service, drain nothing."""
    return sorted(name for name, part in before.items() if after.get(name) != part)


@pytest.mark.parametrize("case", case_names())
def test_a_service_changes_nothing_shared_unless_apply_warns(case):
    records = read_input("base")[0] | read_input(case)[0]
    additions = service_records(records) | records_of(TOKENS)
    stored = fleet() | {key: record for key, record in records.items() if key not in additions}
    world = world_of(stored)
    shared = shared_parts(world)
    for key, document in additions.items():
        stored[key] = document
        previous, world = world, world_of(stored)
        parts = shared_parts(world)
        changed, warnings = changed_parts(shared, parts), listener_replacement_warnings(previous, world)
        assert bool(changed) == bool(warnings) == bool(listener_replacement_warnings(world, previous)), (
            key,
            changed,
        )
        if changed:
            assert document.key.kind in LISTENER_KINDS, (key, changed)
            shared = parts


@pytest.mark.parametrize(
    ("before", "after", "drains"),
    [
        ([], [PLUGIN % "one"], True),
        ([PLUGIN % "one"], [PLUGIN % "two"], False),
        ([], [LUA % "shop"], True),
        ([LUA % "istio-system"], [LUA % "istio-system", TOKENS], False),
        ([LUA % "shop"], [LUA % "shop", TOKENS], False),
    ],
)
def test_filters_drain_listeners_only_when_they_come_or_go(before, after, drains):
    base = fleet() | read_input("base")[0]
    old, new = (
        world_of(base | (records_of("---".join(texts)) if texts else {})) for texts in (before, after)
    )
    assert bool(changed_parts(shared_parts(old), shared_parts(new))) == drains
    assert bool(listener_replacement_warnings(old, new)) == drains


@pytest.mark.parametrize("case", case_names())
def test_a_cluster_that_joins_or_leaves_changes_no_listener(case):
    records = fleet() | read_input("base")[0] | read_input(case)[0]
    cluster = DocumentKey("Cluster", "", "ap")
    worlds = world_of(records), world_of({k: v for k, v in records.items() if k != keys.document(cluster)})
    joined, left = (
        gateway_config(build_snapshot(world, compute_plan(world)[0], "eu")).of(LISTENER) for world in worlds
    )
    assert changed_parts(left, joined) == []
    assert set(joined) - set(left) == {"ap|peer"}
    assert listener_replacement_warnings(*worlds) == []


def test_apply_warns_about_a_drained_listener():
    documents = list(records_of(PLUGIN % "one").values())
    warning = prepare(world_of(fleet() | read_input("base")[0]), documents, []).findings[-1]
    assert str(warning).startswith("warning: WasmPlugin/shop/login: this change replaces shared listeners")
