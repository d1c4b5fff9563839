# SPDX-License-Identifier: Apache-2.0
"""An Envoy that lacks an access logger is given its listeners without it."""

import pytest
from envoy.config.core.v3.base_pb2 import Node
from envoy.config.listener.v3 import listener_pb2
from envoy.extensions.filters.network.http_connection_manager.v3 import (
    http_connection_manager_pb2 as hcm_pb2,
)

from gtm.model.telemetry import (
    FleetTelemetry,
    IstioMetrics,
    Log,
    LogOrMetrics,
    Metric,
    Metrics,
    ServiceListenerTelemetry,
    ServiceTelemetry,
)
from gtm.xds.gateway.capabilities import adapt_listeners
from gtm.xds.protocol.messages import read_node
from gtm.xds.resource import LISTENER, Resource, XdsSnapshot
from gtm.xds.resources.listener import listeners

RECORDS: frozenset[LogOrMetrics] = frozenset(
    {Log(provider="file", target="/var/log/access"), Metrics(metrics=(Metric(name="REQUEST_COUNT"),))}
)
TOLD = FleetTelemetry(
    services=(
        ServiceTelemetry(
            client=ServiceListenerTelemetry(
                declared_logs_and_metrics=RECORDS, enabled_logs_and_metrics=RECORDS
            )
        ),
    )
)


def loggers(resource: Resource) -> list[str]:
    manager = hcm_pb2.HttpConnectionManager()
    chain = listener_pb2.Listener.FromString(resource.body).filter_chains[0]
    assert chain.filters[0].typed_config.Unpack(manager)
    return sorted(log.name.rpartition(".")[2] for log in manager.access_log)


def test_only_extensions_that_an_envoy_lacks_are_removed() -> None:
    egress = listeners.build_egress_listener("eu", (), TOLD)
    snapshot = XdsSnapshot(resources={LISTENER: {"egress": egress}})
    file, stats = "envoy.access_loggers.file", "envoy.access_loggers.stats"
    assert loggers(egress) == ["file", "stats"]
    assert adapt_listeners(snapshot, frozenset()) is snapshot
    newer = adapt_listeners(snapshot, frozenset({file, stats, "envoy.filters.http.router"}))
    assert loggers(newer.of(LISTENER)["egress"]) == ["file", "stats"]
    assert adapt_listeners(newer, frozenset({file, stats})) is newer
    older = adapt_listeners(snapshot, frozenset({file})).of(LISTENER)["egress"]
    assert loggers(older) == ["file"]
    assert older.version != egress.version
    assert adapt_listeners(snapshot, frozenset({file})).of(LISTENER)["egress"] is older


@pytest.mark.parametrize(
    ("minor", "patch", "gets_module"), [(37, 0, False), (38, 1, False), (38, 2, True), (40, 0, True)]
)
def test_an_envoy_that_could_crash_gets_the_wasm_logger_without_a_module(minor, patch, gets_module):
    records = frozenset({IstioMetrics(reporter="source", metrics=(Metric(name="REQUEST_COUNT"),))})
    client = ServiceListenerTelemetry(declared_logs_and_metrics=records, enabled_logs_and_metrics=records)
    telemetry = FleetTelemetry(services=(ServiceTelemetry(client=client),))
    egress = listeners.build_egress_listener("eu", (), telemetry)
    node = Node(
        user_agent_build_version={"version": {"major_number": 1, "minor_number": minor, "patch": patch}},
        extensions=[{"name": f"envoy.access_loggers.{name}"} for name in ("stats", "wasm")],
    )
    snapshot = XdsSnapshot(resources={LISTENER: {"egress": egress}})
    adapted = adapt_listeners(snapshot, read_node(node).extensions).of(LISTENER)["egress"]
    assert loggers(adapted) == ["stats", "wasm"]
    assert (b"\0asm" in adapted.body) == gets_module
