# SPDX-License-Identifier: Apache-2.0
"""The effect of each DestinationRule field on the Envoy cluster, and subsets across clusters."""

import json
from dataclasses import replace
from typing import Any

import pytest
from envoy.config.cluster.v3 import cluster_pb2
from envoy.config.endpoint.v3 import endpoint_pb2
from envoy.extensions.transport_sockets.tls.v3 import tls_pb2
from envoy.extensions.upstreams.http.v3 import http_protocol_options_pb2
from google.protobuf import json_format

from gtm.model.ids import ServiceKey
from gtm.model.report import LocalityHealth, ServiceReport
from gtm.xds.gateway.localize import (
    GatewayTlsKeyPairs,
    LocalEndpoint,
    LocalGateway,
    add_local_endpoints,
    build_gateway_snapshot,
    read_subsets,
)
from gtm.xds.resource import CLUSTER, ENDPOINT, XdsSnapshot
from gtm.xds.snapshot import assemble_assignment, build_snapshot, check_snapshot, prepare_translation
from tests.support.gateway_world import Fleet, policy_document

WEB, EGRESS, LOCAL = ServiceKey("shop", "web"), "shop/web|egress", "shop/web|local"
V1, V1_LOCAL = "shop/web|v1|egress", "shop/web|v1|local"
HTTP = "envoy.extensions.upstreams.http.v3.HttpProtocolOptions"
GATEWAY = LocalGateway(
    name="eu-1", bind_address="127.0.0.9", egress_port=8080, ingress_port=15443, public_port=8443
)


def with_rule(fleet: Fleet, policy: str = "{}", subsets: str = "[]", name: str = "web") -> Fleet:
    text = f"""
apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {{namespace: shop, name: {name}}}
spec: {{host: web.shop.global, trafficPolicy: {policy}, subsets: {subsets}}}
"""
    return replace(fleet, policies=(*fleet.policies, policy_document(text)))


def clusters(fleet: Fleet) -> dict[str, cluster_pb2.Cluster]:
    found = build_snapshot(fleet.world(), fleet.plan(), "eu")
    assert check_snapshot(found) == []
    return {name: cluster_pb2.Cluster.FromString(one.body) for name, one in found.of(CLUSTER).items()}


def flat(message: Any, path: str = "") -> dict[str, object]:
    """Every leaf of a message by its path, as JSON has it."""
    value = message if isinstance(message, dict) else json_format.MessageToDict(message)
    found: dict[str, object] = {}
    for key, below in value.items():
        where = f"{path}{key}"
        found |= flat(below, f"{where}.") if isinstance(below, dict) else {where: below}
    return found


def changes(fleet: Fleet, policy: str, name: str = EGRESS) -> dict[str, object]:
    before, after = flat(clusters(fleet)[name]), flat(clusters(with_rule(fleet, policy))[name])
    return {key: after.get(key) for key in {*before, *after} if before.get(key) != after.get(key)}


LIMITS = "circuitBreakers.thresholds"
OUTLIER = "outlierDetection."
OPTIONS = f"typedExtensionProtocolOptions.{HTTP}."
BY_STATUS = {
    f"{OPTIONS}outlierDetection.errorMatcher.httpResponseHeadersMatch.headers": None,
    f"{OUTLIER}consecutive5xx": None,
    f"{OUTLIER}enforcingConsecutive5xx": 0,
}
"""What changes when a rule counts the application's responses instead of transport failures only."""


def gateway_errors(count, any_5xx=None):
    found = BY_STATUS | {
        f"{OUTLIER}consecutiveGatewayFailure": count,
        f"{OUTLIER}enforcingConsecutiveGatewayFailure": 100,
    }
    if any_5xx:
        found[f"{OUTLIER}consecutive5xx"] = any_5xx
        del found[f"{OUTLIER}enforcingConsecutive5xx"]
    return found


@pytest.mark.parametrize(
    ("policy", "changed"),
    [
        ("loadBalancer: {simple: ROUND_ROBIN}", {}),
        ("loadBalancer: {simple: UNSPECIFIED}", {}),
        ("loadBalancer: {simple: PASSTHROUGH}", {}),
        ("loadBalancer: {simple: RANDOM}", {"lbPolicy": "RANDOM"}),
        ("loadBalancer: {simple: LEAST_REQUEST}", {"lbPolicy": "LEAST_REQUEST"}),
        ("loadBalancer: {simple: LEAST_CONN}", {"lbPolicy": "LEAST_REQUEST"}),
        (
            "loadBalancer: {warmupDurationSecs: 30s}",
            {
                "roundRobinLbConfig.slowStartConfig.slowStartWindow": "30s",
                "roundRobinLbConfig.slowStartConfig.minWeightPercent.value": 10.0,
            },
        ),
        (
            "loadBalancer: {simple: LEAST_REQUEST, warmup: {duration: 1m, minimumPercent: 5, aggression: 2}}",
            {
                "lbPolicy": "LEAST_REQUEST",
                "leastRequestLbConfig.slowStartConfig.slowStartWindow": "60s",
                "leastRequestLbConfig.slowStartConfig.minWeightPercent.value": 5.0,
                "leastRequestLbConfig.slowStartConfig.aggression.defaultValue": 2.0,
                "leastRequestLbConfig.slowStartConfig.aggression.runtimeKey": "gtm.warmup",
            },
        ),
        (
            "loadBalancer: {consistentHash: {httpHeaderName: x-user, minimumRingSize: 64}}",
            {"lbPolicy": "RING_HASH", "ringHashLbConfig.minimumRingSize": "64"},
        ),
        (
            "loadBalancer: {consistentHash: {useSourceIp: true, ringHash: {minimumRingSize: 32}}}",
            {"lbPolicy": "RING_HASH", "ringHashLbConfig.minimumRingSize": "32"},
        ),
        (
            "loadBalancer: {consistentHash: {httpCookie: {name: u, ttl: 0s}, maglev: {tableSize: 101}}}",
            {"lbPolicy": "MAGLEV", "maglevLbConfig.tableSize": "101"},
        ),
        ("connectionPool: {tcp: {connectTimeout: 30ms}}", {"connectTimeout": "0.030s"}),
        (
            "connectionPool: {tcp: {tcpKeepalive: {probes: 3, time: 7200s, interval: 75s}}}",
            {
                "upstreamConnectionOptions.tcpKeepalive.keepaliveProbes": 3,
                "upstreamConnectionOptions.tcpKeepalive.keepaliveTime": 7200,
                "upstreamConnectionOptions.tcpKeepalive.keepaliveInterval": 75,
            },
        ),
        (
            "connectionPool: {tcp: {idleTimeout: 9s, maxConnectionDuration: 1h}}",
            {
                f"{OPTIONS}commonHttpProtocolOptions.idleTimeout": "9s",
                f"{OPTIONS}commonHttpProtocolOptions.maxConnectionDuration": "3600s",
            },
        ),
        (
            "connectionPool: {tcp: {idleTimeout: 9s}, http: {idleTimeout: 8s, maxRequestsPerConnection: 2}}",
            {
                f"{OPTIONS}commonHttpProtocolOptions.idleTimeout": "8s",
                f"{OPTIONS}commonHttpProtocolOptions.maxRequestsPerConnection": 2,
            },
        ),
        ("outlierDetection: {consecutiveErrors: 7}", gateway_errors(7)),
        ("outlierDetection: {consecutiveGatewayErrors: 7}", gateway_errors(7)),
        ("outlierDetection: {consecutiveGatewayErrors: 0}", {}),
        ("outlierDetection: {consecutive5xxErrors: 100}", gateway_errors(100, any_5xx=100)),
        ("outlierDetection: {consecutive5xxErrors: 7, consecutiveGatewayErrors: 4}", gateway_errors(4, 7)),
        ("outlierDetection: {consecutive5xxErrors: 0}", {}),
        (
            "outlierDetection: {splitExternalLocalOriginErrors: false, consecutiveLocalOriginFailures: 6}",
            {
                f"{OUTLIER}splitExternalLocalOriginErrors": None,
                f"{OUTLIER}consecutiveLocalOriginFailure": 6,
                f"{OUTLIER}consecutive5xx": 6,
            },
        ),
        (
            "outlierDetection: {interval: 2s, baseEjectionTime: 3m, maxEjectionPercent: 50}",
            {
                f"{OUTLIER}interval": "2s",
                f"{OUTLIER}baseEjectionTime": "180s",
                f"{OUTLIER}maxEjectionTime": "180s",
                f"{OUTLIER}maxEjectionPercent": 50,
            },
        ),
        (
            "outlierDetection: {failurePercentageThreshold: 60}",
            {
                **BY_STATUS,
                f"{OUTLIER}failurePercentageThreshold": 60,
                f"{OUTLIER}enforcingFailurePercentage": 100,
            },
        ),
        ("outlierDetection: {minHealthPercent: 40}", {"commonLbConfig.healthyPanicThreshold.value": 40.0}),
        ("tls: {mode: DISABLE}", {}),
        ("tls: {mode: ISTIO_MUTUAL}", {}),
    ],
)
def test_a_field_changes_what_it_says_and_nothing_else(
    fleet: Fleet, policy: str, changed: dict[str, object]
) -> None:
    found = changes(fleet, f"{{{policy}}}")
    if "ISTIO_MUTUAL" in policy:
        found.pop("transportSocketMatches")  # only its name
    assert found == changed
    here = changes(fleet, f"{{{policy}}}", LOCAL)
    here = {key: value for key, value in here.items() if not key.startswith("transportSocket")}
    assert here == changed


def test_pools_and_budgets_bound_what_is_under_way(fleet: Fleet) -> None:
    pool = (
        "{tcp: {maxConnections: 5}, http: {http1MaxPendingRequests: 6, http2MaxRequests: 7, maxRetries: 8}}"
    )
    budget = "{percent: 25, minRetryConcurrency: 9}"
    changed = changes(fleet, f"{{connectionPool: {pool}, retryBudget: {budget}}}")
    limits = {
        "maxConnections": 5,
        "maxPendingRequests": 6,
        "maxRequests": 7,
        "maxRetries": 8,
        "retryBudget": {"budgetPercent": {"value": 25.0}, "minRetryConcurrency": 9},
    }
    assert changed == {LIMITS: [limits, {"priority": "HIGH", **limits}]}
    assert changes(fleet, "{connectionPool: {tcp: {maxConnections: 0}, http: {maxRetries: 0}}}") == {}


def test_an_upgrade_speaks_http2_to_endpoints_and_gateways(fleet: Fleet) -> None:
    pool = "{connectionPool: {http: {h2UpgradePolicy: UPGRADE, maxConcurrentStreams: 10}}}"
    cluster = clusters(with_rule(fleet, pool))[EGRESS]
    options = http_protocol_options_pb2.HttpProtocolOptions()
    assert cluster.typed_extension_protocol_options[HTTP].Unpack(options)
    assert options.explicit_http_config.http2_protocol_options.max_concurrent_streams.value == 10
    context = tls_pb2.UpstreamTlsContext()
    assert cluster.transport_socket_matches[0].transport_socket.typed_config.Unpack(context)
    assert list(context.common_tls_context.alpn_protocols) == ["h2"]


def test_tls_is_for_own_endpoints_alone(fleet: Fleet) -> None:
    tls = "{mode: MUTUAL, clientCertificate: /c.pem, privateKey: /k.pem, sni: web.internal}"
    found = clusters(with_rule(fleet, f"{{tls: {tls}}}"))
    plain = clusters(fleet)
    assert found[EGRESS].transport_socket_matches[:-1] == plain[EGRESS].transport_socket_matches[:-1]
    assert found[EGRESS].transport_socket == plain[EGRESS].transport_socket
    own = found[EGRESS].transport_socket_matches[-1].transport_socket
    assert own == found[LOCAL].transport_socket
    context = tls_pb2.UpstreamTlsContext()
    assert own.typed_config.Unpack(context)
    assert context.sni == "web.internal"
    common = context.common_tls_context
    assert common.tls_certificates[0].private_key.filename == "/k.pem"
    (name,) = common.validation_context.match_typed_subject_alt_names
    assert name.matcher.exact == "web.internal"
    bare = clusters(with_rule(fleet, "{tls: {mode: SIMPLE, insecureSkipVerify: true}}"))[LOCAL]
    assert bare.transport_socket.typed_config.Unpack(context)
    assert not context.common_tls_context.HasField("validation_context")


def test_a_port_has_its_own_settings_and_inherits_none(fleet: Fleet) -> None:
    ports = (
        "[{port: {number: 80}, loadBalancer: {simple: RANDOM}}, {port: {number: 81}, tls: {mode: SIMPLE}}]"
    )
    policy = f"{{connectionPool: {{tcp: {{maxConnections: 5}}}}, portLevelSettings: {ports}}}"
    assert changes(fleet, policy) == {"lbPolicy": "RANDOM"}


SUBSETS = """[{name: v1, labels: {version: v1}},
  {name: v2, labels: {version: v2}, trafficPolicy: {loadBalancer: {simple: RANDOM}}}]"""


def test_subsets_have_clusters_of_their_own_that_inherit(fleet: Fleet) -> None:
    found = clusters(with_rule(fleet, "{connectionPool: {tcp: {maxConnections: 5}}}", SUBSETS))
    assert {name for name in found if name.startswith("shop/web|v")} == {
        *(V1, V1_LOCAL, "shop/web|v2|egress", "shop/web|v2|local")
    }
    for name, balancer in ((V1, cluster_pb2.Cluster.ROUND_ROBIN), ("shop/web|v2|egress", 3)):
        assert found[name].circuit_breakers.thresholds[0].max_connections.value == 5
        assert found[name].lb_policy == balancer
    snapshot = build_snapshot(
        with_rule(fleet, subsets=SUBSETS).world(), with_rule(fleet, subsets=SUBSETS).plan(), "eu"
    )
    assert read_subsets(snapshot) == {WEB: {"v1": {"version": "v1"}, "v2": {"version": "v2"}}}


def test_rules_of_one_host_bring_their_subsets_together(fleet: Fleet) -> None:
    both = with_rule(
        with_rule(fleet, subsets=SUBSETS), "{connectionPool: {tcp: {maxConnections: 5}}}", name="z"
    )
    found = clusters(both)
    assert found[V1].circuit_breakers.thresholds[0].max_connections.value == 5
    assert found[EGRESS].circuit_breakers.thresholds[0].max_connections.value == 5


def own_endpoints(snapshot: XdsSnapshot, name: str) -> list[tuple[int, str, list[str]]]:
    message = endpoint_pb2.ClusterLoadAssignment.FromString(snapshot.of(ENDPOINT)[name].body)
    return [
        (
            group.priority,
            group.locality.sub_zone,
            [one.endpoint.address.socket_address.address for one in group.lb_endpoints],
        )
        for group in message.endpoints
    ]


def test_a_subset_gets_own_endpoints_by_labels_and_other_clusters_by_reports(fleet: Fleet) -> None:
    def report(v1: int) -> ServiceReport:
        parts = (LocalityHealth(total=2, healthy=2), LocalityHealth(subset="v1", total=1, healthy=v1))
        return ServiceReport(localities=parts)

    reports = {("shop/web", "us"): report(0), ("shop/web", "ap"): report(1)}
    ruled = replace(with_rule(fleet, subsets=SUBSETS), reports=reports)
    assembly = assemble_assignment(prepare_translation(ruled.world(), ruled.plan()), "eu")
    services = {
        WEB: (
            LocalEndpoint(address="10.1.0.1", port=80, labels={"version": "v1", "a": "b"}),
            LocalEndpoint(address="10.1.0.2", port=80, labels={"version": "v2"}),
            LocalEndpoint(address="10.1.0.3", port=80),
        )
    }
    filled = add_local_endpoints(assembly.snapshot, services)
    found = build_gateway_snapshot(
        filled, GATEWAY, GatewayTlsKeyPairs(certificate_chain=b"c", private_key=b"k")
    )
    assert check_snapshot(found) == []
    everything = ["10.1.0.1", "10.1.0.2", "10.1.0.3"]
    assert own_endpoints(found, LOCAL) == [(0, "", everything)]
    assert own_endpoints(found, V1_LOCAL) == [(0, "", ["10.1.0.1"])]
    # us has nothing healthy of v1; who says nothing of v2 stays in.
    assert own_endpoints(found, V1) == [(0, "", ["10.1.0.1"]), (1, "@ap", ["10.0.3.1"])]
    assert own_endpoints(found, "shop/web|v2|egress") == [
        (0, "", ["10.1.0.2"]),
        (0, "@us", ["10.0.2.1", "10.0.2.2"]),
        (1, "@ap", ["10.0.3.1"]),
    ]
    less = add_local_endpoints(assembly.snapshot, {WEB: services[WEB][1:]}, filled, [WEB])
    assert own_endpoints(
        XdsSnapshot(position=found.position, resources={ENDPOINT: less.load_assignments}), V1
    ) == [(0, "@ap", ["10.0.3.1"])]


def test_what_is_kept_of_an_edition_follows_reports_labels_and_subsets(fleet: Fleet) -> None:
    nothing = ServiceReport(localities=(LocalityHealth(subset="v1", total=0, healthy=0),))
    none = dict.fromkeys([("shop/web", name) for name in ("eu", "us", "ap")], nothing)
    other = SUBSETS.replace("{version: v1}", "{version: v3}")
    steps = [
        fleet,
        with_rule(fleet, subsets=SUBSETS),
        replace(with_rule(fleet, subsets=SUBSETS), reports=none),
        with_rule(fleet, subsets=other),
        fleet,
    ]
    edition, assembly, filled = None, None, None
    services = {WEB: (LocalEndpoint(address="10.1.0.1", port=80, labels={"version": "v3"}),)}
    for step in steps:
        edition = prepare_translation(step.world(), step.plan(), edition)
        assembly = assemble_assignment(edition, "eu", assembly)
        afresh = assemble_assignment(prepare_translation(step.world(), step.plan()), "eu")
        assert assembly.snapshot.digest() == afresh.snapshot.digest()
        assert assembly.problem_messages == afresh.problem_messages
        filled = add_local_endpoints(assembly.snapshot, services, filled)
        assert filled.load_assignments == add_local_endpoints(afresh.snapshot, services).load_assignments
        idle = [finding for finding in assembly.problem_messages if "subset" in finding]
        assert idle == (
            ["shop/web: subset v1 has no healthy endpoint in any cluster"] if step is steps[2] else []
        )
    assert V1 not in assembly.snapshot.of(ENDPOINT) if assembly else False


def test_labels_travel_in_metadata(fleet: Fleet) -> None:
    cluster = clusters(with_rule(fleet, subsets=SUBSETS))[V1]
    metadata = json.loads(json_format.MessageToJson(cluster.metadata))
    assert metadata == {"filterMetadata": {"gtm.subset": {"labels": {"version": "v1"}}}}
