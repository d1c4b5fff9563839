# SPDX-License-Identifier: Apache-2.0
"""One report with a very long interval must not dilute the rates of all others."""

from dataclasses import replace

import pytest
from opentelemetry.proto.collector.metrics.v1 import metrics_service_pb2

from gtm.model.ids import ServiceKey
from gtm.xds.resources.telemetry.response_stats import FailureSeries
from gtm.xds.server.load_reports import INTERVAL_S, GatewayLoad, read_load
from gtm_agent.signals.gateways import GatewaySignals

WEB = ServiceKey("shop", "web")
NOW_NS = 1_800_000_000 * 10**9


def export(start_ns):
    message = metrics_service_pb2.ExportMetricsServiceRequest()
    resource = message.resource_metrics.add()
    scope = getattr(resource, resource.DESCRIPTOR.fields_by_number[2].name).add()
    for name, tag, value in (
        ("gtm.requests.offered", "envoy.cluster_name", "shop/web|egress"),
        ("gtm.side.requests", "envoy.http_conn_manager_prefix", "egress"),
    ):
        point = scope.metrics.add(name=name).sum.data_points.add(
            as_int=20, start_time_unix_nano=start_ns, time_unix_nano=NOW_NS
        )
        point.attributes.add(key=tag).value.string_value = value
    return message


@pytest.mark.parametrize(
    ("start_ns", "interval_s"),
    [
        pytest.param(NOW_NS - 5 * 10**9, 5, id="an ordinary report"),
        pytest.param(NOW_NS - 100 * 10**9, 100, id="after a freeze"),
        pytest.param(NOW_NS // 1000, INTERVAL_S, id="the first report, whose start is in microseconds"),
        pytest.param(0, INTERVAL_S, id="no start"),
    ],
)
def test_rates_use_the_reported_interval_only_if_it_is_plausible(start_ns, interval_s):
    load = read_load(export(start_ns))
    assert load.interval_s == interval_s
    assert load.total_rps_by_service == {WEB: 20 / interval_s}
    assert load.listener_traffic["egress"].requests_per_second == 20 / interval_s


@pytest.mark.parametrize("long_interval_s", [600.0, 1.8e9])
def test_an_outage_is_reported_soon_after_another_gateways_long_interval(long_interval_s):
    idle = GatewayLoad(interval_s=5.0, total_rps_by_service={}, attempts_interval_s=5.0)
    working = replace(idle, total_rps_by_service={WEB: 4.0})
    denied = replace(idle, failed_responses={FailureSeries("shop/web", "", 403, is_offered=False): 20})
    signals = GatewaySignals()
    for index, load in enumerate([working] * 6 + [denied] * 3):
        other = replace(idle, attempts_interval_s=long_interval_s) if index == 1 else idle
        signals.record("gw-1", load, 5.0 * index, ["gw-1", "gw-2"])
        signals.record("gw-2", other, 5.0 * index, ["gw-1", "gw-2"])
    [sample] = signals.responses.report.responses
    assert sample.is_failing
    assert sample.usual_per_s > 2
