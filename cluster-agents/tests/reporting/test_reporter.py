# SPDX-License-Identifier: Apache-2.0
"""The agent's reports about services and gateways."""

from dataclasses import dataclass, field
from types import SimpleNamespace

from gtm.model.ids import ServiceKey, Side
from gtm.model.report import GatewayStatus, HeadlessEndpointShard, Served, ServicePort
from gtm.model.single_active import GateReport
from gtm.store.codec import decode
from gtm_agent.addresses.load_balancers import ExternalLoadBalancerTracker
from gtm_agent.gateways.session import ServicesByListener
from gtm_agent.health.observer import ObservedService
from gtm_agent.health.summary import evaluate_endpoints
from gtm_agent.reporting.reporter import ClusterReporter
from gtm_agent.services import DiscoveredEndpoint, DiscoveredService

WEB = ServiceKey("shop", "web")
SHARD = "clusters/eu/endpoints/shop/web/"


@dataclass
class Wanted:
    """Takes what a publisher takes."""

    values: dict[str, bytes] = field(default_factory=dict)
    is_urgent: dict[str, bool] = field(default_factory=dict)
    listed_revision: int = 1

    def want(self, key: str, value: bytes, *, is_urgent: bool = True) -> None:
        self.values[key], self.is_urgent[key] = value, is_urgent

    def drop(self, key: str) -> None:
        self.values.pop(key, None)

    def stored(self) -> dict[str, bytes]:
        return self.values

    def endpoints(self) -> dict[str, int]:
        """Endpoints by shard."""
        found = {}
        for key, value in self.values.items():
            if key.startswith(SHARD):
                shard = decode(key, value)
                assert isinstance(shard, HeadlessEndpointShard)
                found[key.removeprefix(SHARD)] = len(shard.endpoints)
        return found


def judgement(count: int, *, headless: bool = True) -> ObservedService:
    endpoints = tuple(DiscoveredEndpoint(address=f"10.1.{n // 250}.{n % 250}", port=80) for n in range(count))
    service = DiscoveredService(
        key=WEB, ports=(ServicePort(name="http", port=80),), endpoints=endpoints, headless=headless
    )
    judged = evaluate_endpoints(service, lambda _: None)
    assert judged is not None
    return ObservedService(service, judged)


def test_endpoints_of_headless_services_come_and_go_by_shards() -> None:
    wanted, known = Wanted(), dict[ServiceKey, ObservedService]()
    reporter = ClusterReporter(
        "eu",
        lambda _: (),
        {},
        lambda *_: True,
        lambda: known,
        ExternalLoadBalancerTracker(lambda: None),
        wanted,
    )
    for count, shards in ((501, {"0": 500, "1": 1}), (3, {"0": 3}), (0, {})):
        known[WEB] = judgement(count)
        reporter.publish_services([WEB])
        assert wanted.endpoints() == shards
    known[WEB] = judgement(2)
    reporter.publish_services([WEB])
    known[WEB] = judgement(2, headless=False)
    reporter.publish_services([WEB])
    assert not wanted.endpoints()
    assert "clusters/eu/services/shop/web" in wanted.values
    known[WEB] = judgement(2)
    reporter.publish_services([WEB])
    del known[WEB]
    reporter.publish_services([WEB])
    assert not wanted.values


def test_a_synced_gateway_is_urgent_only_after_a_switchover() -> None:
    wanted, gates = Wanted(), dict[ServiceKey, GateReport]()
    gateway = SimpleNamespace(serving=ServicesByListener(ingress=frozenset(), public=frozenset()))
    reporter = ClusterReporter(
        "eu",
        lambda _: (),
        {"gw": gateway},
        lambda *_: True,
        lambda: {WEB: judgement(1)},
        ExternalLoadBalancerTracker(lambda: None),
        wanted,
        lambda: gates,
        monotonic_s=lambda: 0.0,
    )

    def is_urgent(change_id: str, applied: str, desired: str) -> bool:
        gates[WEB] = GateReport(change_id=change_id)
        gateway.status = GatewayStatus(connected=True, applied_digest=applied, wanted_digest=desired)
        reporter.publish_services([WEB])
        reporter.publish_gateways()
        return wanted.is_urgent["clusters/eu/gateways/gw"]

    assert is_urgent("first", "a", "a")
    assert not is_urgent("first", "b", "b")
    assert not is_urgent("closed", "b", "c")
    assert is_urgent("opened", "c", "c")


def test_a_failing_gateway_is_reported_until_it_recovers_even_if_the_agent_restarts() -> None:
    wanted, key = Wanted(), "clusters/eu/services/shop/web"
    web = ServicesByListener(ingress=frozenset([WEB]), public=frozenset([WEB]))
    gateway = SimpleNamespace(serving=web, is_synced=True, is_up=True, status=GatewayStatus(connected=True))
    gateway.restore_serving = lambda services: setattr(gateway, "serving", services)

    def start_agent(now_s):
        balancers = ExternalLoadBalancerTracker(lambda: None)
        services = {WEB: judgement(1)}
        return ClusterReporter(
            "eu",
            lambda _: (),
            {"gw": gateway},
            lambda *_: gateway.is_up,
            lambda: services,
            balancers,
            wanted,
            unix_time_s=lambda: now_s,
        )

    def served_after(**changes):
        vars(gateway).update(changes)
        reporter.publish_gateways()
        return decode(key, wanted.values[key]).served

    healthy = Served(ingress=("gw",), public=("gw",))
    failing = Served(
        failing_ingress=("gw",), failing_public=("gw",), ingress_failed_at_s=1000.0, public_failed_at_s=1000.0
    )
    reporter = start_agent(now_s=1000.0)
    assert served_after() == healthy
    assert b"failing_public" not in wanted.values[key]
    assert served_after(is_up=False) == failing

    reporter = start_agent(now_s=2000.0)
    reporter.restore()
    assert served_after(is_up=True, is_synced=False) == failing  # The new agent has no result yet.
    assert served_after(is_up=False) == failing
    assert served_after(is_up=True, serving=web) == healthy
    assert served_after(is_synced=True, serving=ServicesByListener()) == Served()
    assert served_after(is_synced=False) == Served()  # A later push does not bring the failure back.


def test_each_listener_keeps_its_own_failure_time() -> None:
    wanted, key = Wanted(), "clusters/eu/services/shop/web"
    web = ServicesByListener(ingress=frozenset([WEB]), public=frozenset([WEB]))
    gateway = SimpleNamespace(serving=web, is_synced=True, status=GatewayStatus(connected=True))
    state = SimpleNamespace(now_s=0.0, failing=())
    reporter = ClusterReporter(
        "eu",
        lambda _: (),
        {"gw": gateway},
        lambda _, listener: listener not in state.failing,
        lambda: {WEB: judgement(1)},
        ExternalLoadBalancerTracker(lambda: None),
        wanted,
        unix_time_s=lambda: state.now_s,
    )

    def failure_times(now_s, *failing):
        state.now_s, state.failing = now_s, failing
        reporter.publish_gateways()
        served = decode(key, wanted.values[key]).served
        return served.ingress_failed_at_s or None, served.public_failed_at_s or None

    assert failure_times(10.0, Side.PUBLIC) == (None, 10.0)
    assert failure_times(20.0, Side.PUBLIC, Side.INGRESS) == (20.0, 10.0)
    assert failure_times(30.0, Side.PUBLIC) == (None, 10.0)
    assert failure_times(40.0) == (None, None)
    assert failure_times(50.0, Side.PUBLIC) == (None, 50.0)
