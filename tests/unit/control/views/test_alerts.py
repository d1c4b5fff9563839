# SPDX-License-Identifier: Apache-2.0
"""What Prometheus is told of clusters."""

from prometheus_client import CollectorRegistry, generate_latest

from gtm.control.views.alerts import FleetMetrics
from gtm.model.ids import Position
from gtm.model.persistent_map import Map
from gtm.model.plan import ClusterVerdict, Liveness, RoutingPlan
from gtm.model.report import GatewayStatus, Nack
from gtm.model.world import World
from gtm.xds.resource import ASSIGNMENT, EXTENSION_CONFIG
from tests.support.static_manager import StaticManager, active_alerts
from tests.unit.policy.analysis.test_workload_identity import STRICT, fleet


def test_who_is_silent_or_out_can_be_alerted_on() -> None:
    manager, registry = StaticManager(), CollectorRegistry()
    manager.plan = RoutingPlan(
        position=Position(1, 1),
        plan_time=0.0,
        clusters={
            "ap": ClusterVerdict(liveness=Liveness.LOST, active=True),
            "eu": ClusterVerdict(liveness=Liveness.FRESH, active=True, sides_out=("public",)),
            "new": ClusterVerdict(liveness=Liveness.LOST, active=False),
        },
    )
    registry.register(FleetMetrics(manager, manager.incident_tracker))
    lines = generate_latest(registry).decode().splitlines()
    assert [line for line in lines if not line.startswith("#")] == [
        'gtm_cluster_silent{cluster="ap"} 1.0',
        'gtm_cluster_silent{cluster="eu"} 0.0',
        'gtm_cluster_out{cluster="ap",side="ingress"} 1.0',
        'gtm_cluster_out{cluster="ap",side="public"} 1.0',
        'gtm_cluster_out{cluster="eu",side="ingress"} 0.0',
        'gtm_cluster_out{cluster="eu",side="public"} 1.0',
        'gtm_incidents{kind="cluster-lost",severity="critical"} 1.0',
        'gtm_incidents{kind="listener-out",severity="warning"} 1.0',
        'gtm_incident_info{gtm_cluster="ap",gtm_service="",kind="cluster-lost",severity="critical"} 1.0',
        'gtm_incident_info{gtm_cluster="eu",gtm_service="",kind="listener-out",severity="warning"} 1.0',
        f"gtm_alarms {len(active_alerts(manager))}.0",
    ]


def test_a_policy_that_is_not_enforced_is_an_active_alert() -> None:
    manager = StaticManager()
    manager.world = fleet(STRICT).world()
    assert any(
        "not enforced for PeerAuthentication/istio-system/default" in each for each in active_alerts(manager)
    )


def test_a_rejected_module_does_not_hide_a_module_that_cannot_be_fetched() -> None:
    unfetched = "WasmPlugin/shop/b: cannot fetch the module: timeout; its services respond with 503"
    nacks = (
        Nack(type_url=EXTENSION_CONFIG, message="Unable", since_s=0, documents=("WasmPlugin/shop/a",)),
        Nack(type_url=ASSIGNMENT, message=unfetched, since_s=0),
    )
    gateways = Map({"eu": Map({"gw": GatewayStatus(connected=True, nacks=nacks)})})
    rejected, held_back = active_alerts(StaticManager(World().evolve(gateways=gateways)))[-2:]
    assert "WasmPlugin/shop/a" in rejected
    assert unfetched in held_back
