# SPDX-License-Identifier: Apache-2.0
"""When a drill may run a RecoveryPlan."""

import pytest

from gtm.drill.forecast import forecast
from gtm.drill.manager_api import DrillFleetStatus, unserved_sources
from gtm.drill.recovery.admission import baseline_of, check_recovery, with_direction
from gtm.drill.safety_checks import check_drill, unknown_name_errors
from gtm.incidents.recovery_plans import recovery_incidents
from gtm.model.document import DrillPlanSpec
from gtm.recovery.plans.readiness.evidence import ANY_OBSERVER
from tests.support.standby_fleet import after, checked, fleet


def scenario(phases=({},), count=1, **fields):
    action = {"name": "recover", "provider": {"fault": "recovery", "plan": "shop/shop", **fields}}
    return DrillPlanSpec.model_validate({"title": "t", "method": [action] * count, "phases": phases})


def test_only_a_ready_plan_runs():
    ready = checked(fleet())
    assert not check_recovery(ready, scenario(), ANY_OBSERVER)
    for world in (fleet(), after(ready, 3600)):
        assert "not ready" in check_recovery(world, scenario(), ANY_OBSERVER)[0]
    assert "allowScheduledDrills" in check_recovery(ready, scenario(), ANY_OBSERVER, is_scheduled=True)[0]
    assert "active in eu" in check_recovery(ready, scenario(cluster="us"), ANY_OBSERVER)[0]
    assert "shop/shop" in unknown_name_errors(ready, scenario(plan="shop/shpo"))[0]


def test_a_standby_that_is_scaled_to_zero_passes_the_checks_and_stays_drained():
    world = checked(fleet())
    spec = with_direction(world, scenario())
    expected = forecast(world, spec)
    assert expected.shares["shop/web from cluster:eu"] == {"us": 100}
    assert not check_drill(world, spec, expected)
    assert not baseline_of(world, spec.recovery, is_scheduled=False).drains_to_end


@pytest.mark.parametrize(
    "fields", [{"count": 2}, {"cluster": "random"}, {"phases": [{}, {}]}, {"phases": [{"share": "50%"}]}]
)
def test_a_recovery_is_the_whole_scenario(fields):
    with pytest.raises(ValueError, match="a recovery allows"):
        scenario(**fields)


def test_an_unready_plan_blocks_no_other_drill():
    [incident] = recovery_incidents(after(checked(fleet()), 3600), ANY_OBSERVER)
    assert not DrillFleetStatus(alarms=(incident.summary,), incidents=(incident,)).blocking_alerts()


def test_a_service_without_hosts_has_no_dns_clients_to_serve():
    routes = [{"source": {"kind": kind, "name": "eu"}} for kind in ("clients", "cluster")]
    assert unserved_sources(routes) == ["clients:eu", "cluster:eu"]
    assert unserved_sources(routes, has_hosts=False) == ["cluster:eu"]
