# SPDX-License-Identifier: Apache-2.0
"""Slower checks of idle gates affect neither small fleets, leader checks nor drills."""

import pytest
from envoy.service.runtime.v3.rtds_pb2 import Runtime

from gtm.model.document.health_check import HealthCheck
from gtm.xds.gates.idle_checks import idle_interval_s, with_min_check_interval
from gtm.xds.gateway.drill_faults import FAULT_LAYER_TTL_S, FAULTS, abort_settings, with_faults
from gtm.xds.gateway.local_endpoints import LocalEndpoint
from gtm.xds.leader.orders import CheckedEndpoint, LeaderChecks
from gtm.xds.resource import RUNTIME, XdsSnapshot


@pytest.mark.parametrize(("gates", "interval_s"), [(0, 0), (40, 0), (100, 0.25), (5000, 0.5)])
def test_the_interval_grows_with_the_gates_up_to_a_limit(gates, interval_s):
    assert idle_interval_s(gates, [LeaderChecks()]) == interval_s


def test_a_fast_leader_check_keeps_its_interval():
    check = HealthCheck.model_construct(interval=0.2)
    endpoint = CheckedEndpoint(endpoint=LocalEndpoint(address="127.0.0.9", port=5432), check=check)
    assert idle_interval_s(5000, [LeaderChecks(endpoints=(endpoint,))]) == 0.2


def test_injected_faults_still_apply_and_expire():
    snapshot = with_min_check_interval(with_faults(XdsSnapshot(), abort_settings(503, 1)), 0.5)
    resource = snapshot.of(RUNTIME)[FAULTS]
    layer = Runtime.FromString(resource.body).layer
    assert (layer["fault.http.abort.http_status"], layer["health_check.min_interval"]) == (503, 500)
    assert resource.ttl_s == FAULT_LAYER_TTL_S
