# SPDX-License-Identifier: Apache-2.0
"""A cluster's assignment: shares, identities, trust bundles, and the isolation of an invalid resource."""

import json
from dataclasses import replace

import pytest
from envoy.config.cluster.v3 import cluster_pb2
from envoy.config.endpoint.v3 import endpoint_pb2
from envoy.config.route.v3 import route_pb2
from envoy.extensions.transport_sockets.tls.v3 import (
    secret_pb2,
    tls_pb2,
    tls_spiffe_validator_config_pb2,
)
from google.protobuf import wrappers_pb2
from msgspec.structs import replace as change

from gtm.identity.trust_bundle import Bundle
from gtm.model.ids import ServiceKey
from gtm.model.reason import Reason
from gtm.xds.resource import ASSIGNMENT, CLUSTER, ENDPOINT, LISTENER, ROUTE, SECRET, XdsSnapshot
from gtm.xds.snapshot import assemble_assignment, build_snapshot, check_snapshot, prepare_translation
from tests.support.gateway_world import Fleet, gateway, route, service_document
from tests.support.pki import CONTROL, cluster_trust_domain

WEB = "shop/web|egress"


def snapshot(fleet: Fleet, cluster: str = "eu") -> XdsSnapshot:
    return build_snapshot(fleet.world(), fleet.plan(), cluster)


def levels(found: XdsSnapshot, name: str = WEB) -> list[tuple[int, str, int, list[str]]]:
    """(priority, peer or @local, weight, addresses) in order."""
    message = endpoint_pb2.ClusterLoadAssignment.FromString(found.of(ENDPOINT)[name].body)
    return [
        (
            group.priority,
            group.locality.sub_zone or group.locality.zone,
            group.load_balancing_weight.value,
            [endpoint.endpoint.address.socket_address.address for endpoint in group.lb_endpoints],
        )
        for group in message.endpoints
    ]


def test_shares_and_fallbacks_become_dense_priorities_with_the_own_cluster_as_placeholder(
    fleet: Fleet,
) -> None:
    assert levels(snapshot(fleet)) == [
        (0, "@local", 60, []),
        (0, "@us", 40, ["10.0.2.1", "10.0.2.2"]),
        (1, "@ap", 100, ["10.0.3.1"]),
    ]
    assert levels(snapshot(fleet, "us")) == [
        (0, "@local", 100, []),
        (1, "@ap", 100, ["10.0.3.1"]),
        (2, "@eu", 100, ["10.0.1.1"]),
    ]


@pytest.mark.parametrize(
    ("given", "wanted"),
    [
        ((), [(0, "@local", 100, [])]),
        ((route("eu", {}),), [(0, "@local", 100, [])]),
        ((route("eu", {"us": 100}),), [(0, "@us", 100, ["10.0.2.1", "10.0.2.2"]), (1, "@local", 100, [])]),
        (
            (route("eu", {"us": 100}, ["eu", "ap"]),),
            [
                (0, "@us", 100, ["10.0.2.1", "10.0.2.2"]),
                (1, "@local", 100, []),
                (2, "@ap", 100, ["10.0.3.1"]),
            ],
        ),
        (
            (route("eu", {"us": 100}, excluded={"eu": Reason.FORCED_DOWN}),),
            [(0, "@us", 100, ["10.0.2.1", "10.0.2.2"])],
        ),
        (
            (route("eu", {"us": 100}, excluded={"eu": Reason.NO_HEALTHY}),),
            [(0, "@us", 100, ["10.0.2.1", "10.0.2.2"]), (1, "@local", 100, [])],
        ),
    ],
    ids=["no route", "empty route", "own last", "own as planned fallback", "forced down", "own unhealthy"],
)
def test_the_local_cluster_always_has_a_priority_unless_forced_down(fleet: Fleet, given, wanted) -> None:  # type: ignore[no-untyped-def]
    assert levels(snapshot(replace(fleet, routes={"shop/web": given}))) == wanted


def test_only_gateways_that_are_served_and_not_withdrawn_are_addressed(fleet: Fleet) -> None:
    plan = fleet.plan()
    us = change(plan.clusters["us"], ingress_gateways=("us-2",))
    found = build_snapshot(fleet.world(), change(plan, clusters={**plan.clusters, "us": us}), "eu")
    assert levels(found)[1] == (0, "@us", 40, ["10.0.2.2"])
    web = plan.services["shop/web"]
    parts = {**web.clusters, "us": change(web.clusters["us"], ingress_gateways=())}
    plan.services["shop/web"] = change(web, clusters=parts)
    assert levels(build_snapshot(fleet.world(), plan, "eu")) == [
        (0, "@local", 60, []),
        (1, "@ap", 100, ["10.0.3.1"]),
    ]


def test_duplicate_and_unusable_addresses_are_dropped(fleet: Fleet) -> None:
    told = ("10.0.2.1", "10.0.2.1", "us.example.com", "fe80::1%eth0", "10.0.3.1")
    twice = {**fleet.gateways, "us": (gateway("us-1", *told),)}
    assert levels(snapshot(replace(fleet, gateways=twice))) == [
        (0, "@local", 60, []),
        (0, "@us", 40, ["10.0.2.1", "10.0.3.1"]),
    ]


def test_each_peer_is_proved_by_its_own_identity_and_strangers_get_no_plaintext(fleet: Fleet) -> None:
    cluster = cluster_pb2.Cluster.FromString(snapshot(fleet).of(CLUSTER)[WEB].body)
    by_name = {match.name: match for match in cluster.transport_socket_matches}
    assert list(by_name) == ["gw-ap", "gw-eu", "gw-us", "plaintext"]
    context = tls_pb2.UpstreamTlsContext()
    assert by_name["gw-us"].transport_socket.typed_config.Unpack(context)
    assert context.sni == "us.gateway.gtm.internal"
    assert context.common_tls_context.validation_context_sds_secret_config.name == "trust:us"
    assert by_name["plaintext"].match.fields["gw"].string_value == "@local"
    assert cluster.transport_socket.typed_config.Unpack(context)
    assert list(context.common_tls_context.validation_context.verify_certificate_hash) == ["00" * 32]


def test_each_trust_domain_is_validated_with_its_own_bundle(fleet: Fleet) -> None:
    found = snapshot(fleet).of(SECRET)
    assert set(found) == {"trust:eu", "trust:us", "trust:ap", "trust:ingress", "trust:gateways"}
    assert domains_of(found["trust:us"].body) == [cluster_trust_domain("us")]
    assert sorted(domains_of(found["trust:ingress"].body)) == sorted(
        [CONTROL, *(cluster_trust_domain(name) for name in ("eu", "us", "ap"))]
    )
    peer = secret_pb2.Secret.FromString(found["trust:us"].body).validation_context
    assert [m.matcher.exact for m in peer.match_typed_subject_alt_names] == [
        f"spiffe://{cluster_trust_domain('us')}/gtm/gateway/us"
    ]


def test_a_peer_without_a_trust_bundle_is_excluded_from_all_routes(
    fleet: Fleet, bundles: dict[str, Bundle]
) -> None:
    gone = cluster_trust_domain("us")
    poorer = replace(fleet, bundles={d: b for d, b in bundles.items() if d != gone})
    built = assemble_assignment(prepare_translation(poorer.world(), poorer.plan()), "eu")
    assert levels(built.snapshot) == [(0, "@local", 60, []), (1, "@ap", 100, ["10.0.3.1"])]
    assert "trust:us" not in built.snapshot.of(SECRET)
    assert any(finding.startswith("us: excluded from all routes") for finding in built.problem_messages)
    assert check_snapshot(built.snapshot) == []


def test_a_revoked_bundle_has_no_cas_and_replaces_an_older_one(
    fleet: Fleet, bundles: dict[str, Bundle]
) -> None:
    world = fleet.world()
    revoked = json.dumps({"keys": [], "spiffe_sequence": 99})
    world = world.evolve(trust=world.trust.set(cluster_trust_domain("us"), revoked))
    found = build_snapshot(world, fleet.plan(), "eu")
    assert "trust:us" not in found.of(SECRET)
    assert cluster_trust_domain("us") not in domains_of(found.of(SECRET)["trust:ingress"].body)


def test_without_trust_bundles_there_is_no_ingress_listener_and_no_empty_validator(fleet: Fleet) -> None:
    built = assemble_assignment(
        prepare_translation((bare := replace(fleet, bundles={})).world(), bare.plan()), "eu"
    )
    assert set(built.snapshot.of(LISTENER)) == {"egress", "public"}
    assert not built.snapshot.of(SECRET)
    assert check_snapshot(built.snapshot) == []
    assert any("no ingress" in finding for finding in built.problem_messages)


def test_ingress_serves_the_clusters_reported_services_regardless_of_the_plan(fleet: Fleet) -> None:
    unplanned = replace(fleet, routes={})
    assert set(domains(snapshot(unplanned), "ingress")) == {
        "shop/web",
        "shop/cart",
    }
    assert set(domains(snapshot(unplanned, "us"), "ingress")) == {"shop/web"}
    assert {name for name in snapshot(fleet, "us").of(CLUSTER) if name.endswith("|local")} == {
        "shop/web|local"
    }


def test_authorities_by_side(fleet: Fleet) -> None:
    found = snapshot(fleet)
    inside = ["web.shop.global", "web.shop.svc.clusterset.local"]
    assert domains(found, "egress")["shop/web"] == [*inside, "web.example.com"]
    assert domains(found, "ingress")["shop/web"] == [*inside, "web.example.com"]
    assert domains(found, "public") == {"shop/web": ["web.example.com"]}


def test_a_host_claimed_twice_costs_only_the_later_claim(fleet: Fleet) -> None:
    inside = ["web.shop.global", "web.shop.svc.clusterset.local"]
    thief = service_document("shop/zeta", ["web.example.com", *inside, "zeta.example.com"])
    more = replace(fleet, services=(*fleet.services, thief))
    built = assemble_assignment(prepare_translation(more.world(), more.plan()), "eu")
    assert domains(built.snapshot, "egress")["shop/zeta"] == [
        "zeta.shop.global",
        "zeta.shop.svc.clusterset.local",
        "zeta.example.com",
    ]
    assert sum("shop/zeta" in finding for finding in built.problem_messages) == 3
    assert check_snapshot(built.snapshot) == []


def test_a_document_that_fails_closed_has_no_panic(fleet: Fleet) -> None:
    found = snapshot(fleet).of(CLUSTER)
    panic = {
        name: cluster_pb2.Cluster.FromString(found[name].body).common_lb_config.healthy_panic_threshold.value
        for name in (WEB, "shop/cart|egress", "shop/web|local", "shop/cart|local")
    }
    assert panic == {WEB: 1, "shop/cart|egress": 0, "shop/web|local": 1, "shop/cart|local": 0}


def test_equal_state_gives_identical_snapshots_and_the_same_envoy_cluster_in_every_site(fleet: Fleet) -> None:
    backwards = replace(
        fleet,
        domains=dict(reversed(list(fleet.domains.items()))),
        services=tuple(reversed(fleet.services)),
        exports={key: tuple(reversed(found)) for key, found in fleet.exports.items()},
        bundles=dict(reversed(list(fleet.bundles.items()))),
    )
    assert snapshot(fleet) == snapshot(backwards)
    assert snapshot(fleet, "us").of(CLUSTER)[WEB] == snapshot(fleet).of(CLUSTER)[WEB]


def test_the_marker_names_position_and_digest_and_moves_only_with_the_content(fleet: Fleet) -> None:
    found = snapshot(fleet)
    marker = found.of(ASSIGNMENT)["assignment"]
    text = wrappers_pb2.StringValue.FromString(marker.body).value
    assert json.loads(text) == {"position": "1.7", "digest": found.digest(), "imports": "0" * 32}
    assert marker.version == found.digest()


def test_every_assignment_is_consistent(fleet: Fleet) -> None:
    for cluster in ("eu", "us", "ap", "unknown"):
        assert check_snapshot(snapshot(fleet, cluster)) == []


def test_retries_by_method(fleet: Fleet) -> None:
    message = route_pb2.RouteConfiguration.FromString(snapshot(fleet).of(ROUTE)["egress"].body)
    host = next(host for host in message.virtual_hosts if host.name == "shop/web")
    loop, idempotent, other = host.routes
    assert loop.direct_response.status == 508
    assert idempotent.match.headers[0].string_match.safe_regex.regex == "GET|HEAD|OPTIONS"
    assert not idempotent.route.retry_policy.HasField("per_try_timeout")
    assert not idempotent.route.retry_policy.retriable_status_codes
    assert "reset," in idempotent.route.retry_policy.retry_on
    assert not other.route.retry_policy.HasField("per_try_timeout")
    assert set(other.route.retry_policy.retry_on.split(",")) == {
        "connect-failure",
        "refused-stream",
        "reset-before-request",
        "retriable-headers",
    }


def domains(found: XdsSnapshot, name: str) -> dict[str, list[str]]:
    message = route_pb2.RouteConfiguration.FromString(found.of(ROUTE)[name].body)
    assert all(ServiceKey.parse(host.name) for host in message.virtual_hosts)
    return {host.name: list(host.domains) for host in message.virtual_hosts}


def domains_of(body: bytes) -> list[str]:
    config = tls_spiffe_validator_config_pb2.SPIFFECertValidatorConfig()
    secret = secret_pb2.Secret.FromString(body)
    assert secret.validation_context.custom_validator_config.typed_config.Unpack(config)
    return [domain.name for domain in config.trust_domains]
