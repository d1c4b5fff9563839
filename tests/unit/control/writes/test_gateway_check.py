# SPDX-License-Identifier: Apache-2.0
"""A write is rejected for the errors that it adds to the gateways' configuration, and for no others."""

import pytest
from envoy.config.cluster.v3.cluster_pb2 import Cluster

from gtm.control.writes.gateway_check import blame_deletions, check_gateway_config, deletion_errors
from gtm.model.document.istio.hash_limits import MAX_MAGLEV_TABLE_SIZE, MAX_RING_SIZE
from gtm.model.persistent_map import Map
from gtm.policy.finding import Severity
from gtm.store import codec
from gtm.xds import snapshot
from gtm.xds.resource import CLUSTER
from gtm.xds.translator import shared_resources
from tests.support.gateway_world import Fleet, policy_document, service_document
from tests.support.invalid_filters import AUTHORIZER, INVALID_FILTERS, LEGACY_CLUSTER, ROUTE_TO_LEGACY
from tests.unit.xds.patched import LIMIT, NEW, envoy_filter, patch

WEB = service_document("shop/web", ["web.example.com"])
RULE = """apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {namespace: shop, name: web}
spec: {host: web, trafficPolicy: {loadBalancer: {consistentHash: {useSourceIp: true, %s}}}}"""


def fleet(*documents):
    return Fleet(domains={"eu": "eu.test"}, services=(WEB,), policies=documents)


def state(*documents):
    return fleet(*documents).world().evolve(gateways=Map({"eu": Map()}))


def errors(world, *written):
    return [str(each) for each in check_gateway_config(world, written, ()) if each.severity is Severity.ERROR]


@pytest.mark.parametrize(("error", "invalid"), INVALID_FILTERS.items())
def test_an_invalid_filter_is_rejected_and_a_stored_one_blocks_nothing(error, invalid):
    (found,) = errors(state(), invalid)
    assert error in found
    assert str(invalid.key) in found
    stored = state(invalid)
    patches = [
        patch("CLUSTER", "MERGE", LIMIT),
        *(each.model_dump(by_alias=True, exclude_unset=True) for each in invalid.spec.config_patches),
    ]
    assert (
        errors(stored, envoy_filter(*patches, name=invalid.key.name, namespace=invalid.key.namespace)) == []
    )
    assert errors(stored, service_document("shop/new", ["new.example.com"])) == []
    assert deletion_errors(stored, [invalid.key]) == []


@pytest.mark.parametrize(
    ("value", "error"),
    [
        (patch("CLUSTER", "ADD", {**NEW, "eds_cluster_config": {"eds_config": {"ads": {}}}}), "no EDS"),
        (patch("CLUSTER", "MERGE", {"ring_hash_lb_config": {"minimum_ring_size": 8388608}}), "in memory"),
        (patch("CLUSTER", "ADD", {**NEW, "maglev_lb_config": {"table_size": 5000011}}), "in memory"),
    ],
)
def test_an_unsafe_envoy_cluster_is_rejected(value, error):
    (found,) = errors(state(), envoy_filter(value, namespace="shop"))
    assert error in found


def test_the_deletion_of_an_envoy_cluster_in_use_is_rejected():
    world = state(LEGACY_CLUSTER, ROUTE_TO_LEGACY, unrelated := service_document("pay/web"))
    keys = [LEGACY_CLUSTER.key, unrelated.key]
    (error,) = deletion_errors(world, keys)
    assert (
        "EnvoyFilter/shop/route: spec.configPatches[0]: routes to the missing Envoy cluster legacy" in error
    )
    assert blame_deletions(world, keys, [error]) == {str(LEGACY_CLUSTER.key): error}
    assert deletion_errors(world, [LEGACY_CLUSTER.key, ROUTE_TO_LEGACY.key]) == []


def test_the_deletion_of_an_authorizer_in_use_is_rejected():
    authorizer, check = (
        service_document("auth/authz"),
        envoy_filter(patch("HTTP_FILTER", "ADD", AUTHORIZER), namespace="shop"),
    )
    assert errors(state(authorizer), check) == []
    (error,) = deletion_errors(state(authorizer, check), [authorizer.key])
    assert "deny every caller" in error


def test_a_service_that_makes_a_stored_filter_invalid_is_rejected():
    unused = envoy_filter(
        *[each.model_dump(by_alias=True, exclude_unset=True) for each in ROUTE_TO_LEGACY.spec.config_patches],
        namespace="pay",
    )
    (error,) = errors(state(unused), service_document("pay/web", ["pay.example.com"]))
    assert "missing Envoy cluster legacy" in error


def test_an_error_of_the_managers_own_check_rejects_only_the_change_that_adds_it(monkeypatch):
    def check(built, _previous):
        return ["a bug"] if "pay/web|egress" in built.of(CLUSTER) else []

    monkeypatch.setattr(snapshot, "check_snapshot", check)
    pay = service_document("pay/web")
    assert errors(state(), pay) == ["error: managers would withhold the gateways' configuration: a bug"]
    assert errors(state(pay), service_document("pay/web", ["pay.example.com"])) == []


def test_a_change_of_one_service_builds_only_that_service(monkeypatch):
    world = state(LEGACY_CLUSTER, ROUTE_TO_LEGACY, *(service_document(f"shop/s{n}") for n in range(50)))
    built, build = [], shared_resources.build_service_parts
    monkeypatch.setattr(
        shared_resources,
        "build_service_parts",
        lambda service, *rest: built.append(str(service.key)) or build(service, *rest),
    )
    assert errors(world, service_document("shop/web", ["other.example.com"])) == []
    assert errors(world, policy_document(RULE % "ringHash: {}")) == []
    assert set(built) == {"shop/web"}


@pytest.mark.parametrize(
    ("setting", "largest", "limit"),
    [
        ("minimumRingSize: %d", 8388608, MAX_RING_SIZE),
        ("ringHash: {minimumRingSize: %d}", 8388608, MAX_RING_SIZE),
        ("maglev: {tableSize: %d}", 5000011, MAX_MAGLEV_TABLE_SIZE),
    ],
)
def test_a_large_hash_table_is_rejected_and_a_stored_one_is_capped(setting, largest, limit):
    rule = policy_document(RULE % (setting % largest))
    assert errors(state(), policy_document(RULE % (setting % limit))) == []
    (error,) = errors(state(), rule)
    assert f"use {limit} or less" in error
    assert errors(state(rule), service_document("shop/web", ["other.example.com"])) == []
    stored = fleet(type(rule).model_validate_json(codec.encode(rule)))
    built = snapshot.build_snapshot(stored.world(), stored.plan(), "eu")
    cluster = Cluster.FromString(built.of(CLUSTER)["shop/web|egress"].body)
    assert limit in {
        cluster.ring_hash_lb_config.minimum_ring_size.value,
        cluster.maglev_lb_config.table_size.value,
    }
