# SPDX-License-Identifier: Apache-2.0
"""The bootstrap names files, believes one agent, and reads back as Envoy's own message."""

import json
import re
from pathlib import PurePosixPath

import pytest
from envoy.config.bootstrap.v3 import bootstrap_pb2
from envoy.extensions.bootstrap.internal_listener.v3 import internal_listener_pb2
from envoy.extensions.filters.http.lua.v3 import lua_pb2
from envoy.extensions.filters.http.router.v3 import router_pb2
from envoy.extensions.filters.network.http_connection_manager.v3 import http_connection_manager_pb2
from envoy.extensions.matching.common_inputs.stats.v3 import stats_pb2
from envoy.extensions.stat_sinks.open_telemetry.v3 import open_telemetry_pb2
from envoy.extensions.tracers.opentelemetry.resource_detectors.v3 import static_config_resource_detector_pb2
from envoy.extensions.transport_sockets.tls.v3 import tls_pb2, tls_spiffe_validator_config_pb2
from envoy.extensions.upstreams.http.v3 import http_protocol_options_pb2
from google.protobuf import json_format

from gtm.model.locality import Locality
from gtm.xds.gateway.bootstrap import SpireAgentSocket, render_bootstrap, render_file_secrets

NEEDED_BY_NAME = (
    internal_listener_pb2,
    tls_pb2,
    tls_spiffe_validator_config_pb2,
    lua_pb2,
    router_pb2,
    http_connection_manager_pb2,
)
"""Messages that are packed in others are only found once their module is there."""


def render(agent: str = "127.0.0.1:18000", admin: str = "unix:/run/gtm/admin.sock", metrics: str = "") -> str:
    return render_bootstrap(
        node_id="eu-1",
        cluster="eu",
        trust_domain="eu.test",
        locality=Locality("eu-west", "a"),
        agent_address=agent,
        identity_source=PurePosixPath("/etc/gtm/gateway"),
        admin_address=admin,
        metrics_address=metrics,
    )


def test_an_older_envoy_can_go_without_load_reports() -> None:
    text = render_bootstrap(
        node_id="eu-1",
        cluster="eu",
        trust_domain="eu.test",
        locality=Locality("eu-west", "a"),
        agent_address="127.0.0.1:18000",
        identity_source=PurePosixPath("/etc/gtm/gateway"),
        admin_address="127.0.0.1:9901",
        send_load_reports=False,
    )
    assert json.loads(render()).keys() - json.loads(text).keys() == {"stats_sinks", "stats_flush_interval"}


def test_it_is_envoys_own_message() -> None:
    document = json.loads(render())
    text = json.dumps(document)
    message = json_format.Parse(text, bootstrap_pb2.Bootstrap())
    assert message.node.id == "eu-1"
    assert message.node.locality.zone == "a"
    assert message.admin.address.pipe.path == "/run/gtm/admin.sock"
    assert document["dynamic_resources"]["ads_config"]["api_type"] == "DELTA_GRPC"
    agent = message.static_resources.clusters[0]
    address = agent.load_assignment.endpoints[0].lb_endpoints[0].endpoint.address.socket_address
    assert (address.address, address.port_value) == ("127.0.0.1", 18000)
    sink = open_telemetry_pb2.SinkConfig()
    assert message.stats_sinks[0].typed_config.Unpack(sink)
    assert sink.grpc_service.envoy_grpc.cluster_name == agent.name
    detector = static_config_resource_detector_pb2.StaticConfigResourceDetectorConfig()
    assert sink.resource_detectors[0].typed_config.Unpack(detector)
    assert detector.attributes["service.instance.id"] == "eu-1"
    matchers = sink.custom_metric_conversions.matcher_list.matchers
    inputs = [part.predicate.single_predicate.input.typed_config for part in matchers]
    assert all(part.Is(stats_pb2.StatFullNameMatchInput.DESCRIPTOR) for part in inputs)
    assert message.stats_flush_interval.seconds == 5
    assert http_protocol_options_pb2.DESCRIPTOR.package in text
    assert "spiffe://eu.test/gtm/agent/eu" in text
    assert "/etc/gtm/gateway/key.pem" in text


def test_log_control_opens_no_port_and_no_route_to_the_admin_interface() -> None:
    (listener,) = json.loads(render())["static_resources"]["listeners"]
    assert listener["address"]["pipe"]["path"].startswith("@")
    (host,) = listener["filter_chains"][0]["filters"][0]["typed_config"]["route_config"]["virtual_hosts"]
    assert not any("route" in route for route in host["routes"])
    (other,) = json.loads(render(admin="127.0.0.1:9902"))["static_resources"]["listeners"]
    assert other["address"] != listener["address"]


def test_metrics_are_read_at_an_address_of_their_own_if_there_is_one() -> None:
    document = json.loads(render(metrics="[::]:15090"))
    message = json_format.Parse(json.dumps(document), bootstrap_pb2.Bootstrap())
    listener, _ = message.static_resources.listeners
    assert listener.address.socket_address.port_value == 15090
    assert listener.address.socket_address.ipv4_compat, "every address, of both families"
    admin = message.static_resources.clusters[1].load_assignment.endpoints[0].lb_endpoints[0]
    assert admin.endpoint.address == message.admin.address


@pytest.mark.parametrize(
    ("stat", "wanted"),
    [
        ("cluster.shop/web|egress.upstream_rq_xx", {"gtm_service": "shop/web", "gtm_reach": "egress"}),
        (
            "cluster.shop/web|v1|local.upstream_rq_xx",
            {"gtm_service": "shop/web", "gtm_subset": "v1", "gtm_reach": "local"},
        ),
        (
            "cluster.shop/web@9090|v1|egress.upstream_rq_xx",
            {"gtm_service": "shop/web", "gtm_port": "9090", "gtm_subset": "v1", "gtm_reach": "egress"},
        ),
        (
            "cluster.shop/web@9090|egress.upstream_rq_xx",
            {"gtm_service": "shop/web", "gtm_port": "9090", "gtm_reach": "egress"},
        ),
        ("cluster.gtm-agent.upstream_rq_xx", {}),
        ("cluster.telemetry-grpc|otel.example.com:4317.upstream_rq_xx", {}),
    ],
)
def test_envoys_own_metrics_say_which_service_they_are_about(stat: str, wanted: dict[str, str]) -> None:
    tags = json.loads(render())["stats_config"]["stats_tags"]
    found = {tag["tag_name"]: match[2] for tag in tags if (match := re.match(tag["regex"], stat))}
    assert found == wanted


@pytest.mark.parametrize(
    ("text", "wanted"),
    [
        ("unix:/run/xds.sock", {"pipe": {"path": "/run/xds.sock"}}),
        ("[::1]:1", {"socket_address": {"address": "::1", "port_value": 1}}),
    ],
)
def test_addresses(text: str, wanted: dict[str, object]) -> None:
    document = json.loads(render(agent=text))
    endpoints = document["static_resources"]["clusters"][0]["load_assignment"]["endpoints"]
    assert endpoints[0]["lb_endpoints"][0]["endpoint"]["address"] == wanted


@pytest.mark.parametrize("text", ["", "localhost", ":1", "127.0.0.1:", "127.0.0.1:http", "127.0.0.1:70000"])
def test_an_unreadable_address_is_refused(text: str) -> None:
    with pytest.raises(ValueError, match="neither host:port nor unix"):
        render(admin=text)


def test_an_identity_may_be_a_mounted_secret() -> None:
    identity = PurePosixPath("/etc/gtm/gateway")
    files = render_file_secrets(
        cluster="eu", trust_domain="eu.test", identity_directory=identity, is_kubernetes_secret=True
    )
    whole = "".join(files.values())
    assert all(f'"{identity}/{name}"' in whole for name in ("tls.crt", "tls.key", "ca.crt"))
    assert ".pem" not in whole


def test_followed_identities_come_from_files_of_their_own() -> None:
    identity = PurePosixPath("/etc/gtm/gateway")
    files = render_file_secrets(cluster="eu", trust_domain="eu.test", identity_directory=identity)
    text = render_bootstrap(
        node_id="eu-1",
        cluster="eu",
        trust_domain="eu.test",
        locality=Locality(),
        agent_address="127.0.0.1:1",
        identity_source=identity,
        admin_address="127.0.0.1:2",
        sds_files_directory=PurePosixPath("/run/secrets"),
    )
    for name, secret in files.items():
        assert f"/run/secrets/{name}" in text
        assert json.loads(secret)["resources"][0]["name"] in text
    assert "key.pem" not in text
    assert "spiffe://eu.test/gtm/agent/eu" in files["agent-trust.json"]


def test_spire_is_asked_for_one_identity_and_one_trust_domain() -> None:
    text = render_bootstrap(
        node_id="eu-1",
        cluster="eu",
        trust_domain="eu.test",
        locality=Locality(),
        agent_address="127.0.0.1:1",
        identity_source=SpireAgentSocket(PurePosixPath("/run/spire/agent.sock")),
        admin_address="127.0.0.1:2",
    )
    agent, spire, *_ = json_format.Parse(text, bootstrap_pb2.Bootstrap()).static_resources.clusters
    assert (
        spire.load_assignment.endpoints[0].lb_endpoints[0].endpoint.address.pipe.path.startswith("/run/spire")
    )
    tls = tls_pb2.UpstreamTlsContext()
    assert agent.transport_socket.typed_config.Unpack(tls)
    (certificate,) = tls.common_tls_context.tls_certificate_sds_secret_configs
    believed = tls.common_tls_context.combined_validation_context
    anchors = believed.validation_context_sds_secret_config
    assert (certificate.name, anchors.name) == ("spiffe://eu.test/gtm/gateway/eu", "spiffe://eu.test")
    for each in (certificate, anchors):
        (service,) = each.sds_config.api_config_source.grpc_services
        assert service.envoy_grpc.cluster_name == spire.name
    (name,) = believed.default_validation_context.match_typed_subject_alt_names
    assert name.matcher.exact == "spiffe://eu.test/gtm/agent/eu"
