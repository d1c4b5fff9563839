# SPDX-License-Identifier: Apache-2.0
from dataclasses import replace

from hypothesis import given
from hypothesis import strategies as st
from msgspec import UNSET

from gtm.model.ids import ServiceKey
from gtm.model.interception import EXCLUDE_INBOUND_PORTS, INJECTED_LABEL
from gtm.model.locality import Locality
from gtm.model.report import Served, ServicePort
from gtm_agent.health.summary import (
    MAX_FAILING,
    EndpointHealthState,
    evaluate_endpoints,
    ready_endpoints,
    summarize,
)
from gtm_agent.services import DiscoveredEndpoint, DiscoveredService, EndpointProbeStatus, ServiceEndpointKey

WEB = ServiceKey("shop", "web")
UP, DOWN, UNKNOWN = (
    EndpointProbeStatus(True),
    EndpointProbeStatus(False, "HTTP 503"),
    EndpointProbeStatus(None),
)


def endpoint(host: int, zone: str = "a", *, draining: bool = False, ready: bool = True) -> DiscoveredEndpoint:
    return DiscoveredEndpoint(
        address=f"10.0.0.{host}", port=80, locality=Locality(zone=zone), draining=draining, ready=ready
    )


def service(*endpoints: DiscoveredEndpoint) -> DiscoveredService:
    return DiscoveredService(key=WEB, ports=(ServicePort(name="http", port=80),), endpoints=endpoints)


def verdicts(**by_host: EndpointProbeStatus) -> dict[ServiceEndpointKey, EndpointProbeStatus]:
    return {ServiceEndpointKey(WEB, f"10.0.0.{host[1:]}", 80): verdict for host, verdict in by_host.items()}


def test_endpoint_health_combines_readiness_draining_and_the_probe_result() -> None:
    web = service(
        endpoint(1),
        endpoint(2),
        endpoint(3),
        endpoint(4, draining=True),
        endpoint(5, ready=False),
        endpoint(6),
    )
    said = verdicts(h1=UP, h2=DOWN, h3=UNKNOWN, h4=UP, h5=UP)
    judged = evaluate_endpoints(web, said.get)
    assert judged is not None
    assert [(one.endpoint.address[-1], one.condition, one.condition_reason) for one in judged] == [
        ("1", EndpointHealthState.HEALTHY, ""),
        ("2", EndpointHealthState.UNHEALTHY, "HTTP 503"),
        ("4", EndpointHealthState.DRAINING, ""),
        ("5", EndpointHealthState.UNHEALTHY, "not ready"),
        ("6", EndpointHealthState.HEALTHY, ""),
    ]


def test_a_service_without_any_probe_result_is_not_evaluated() -> None:
    assert evaluate_endpoints(service(endpoint(1), endpoint(2)), verdicts(h1=UNKNOWN, h2=UNKNOWN).get) is None


def test_a_host_is_evaluated_once_each_backing_service_has_a_probe_result() -> None:
    api, page = (
        replace(endpoint(1), backing_service="shop/api"),
        replace(endpoint(2), backing_service="shop/page"),
    )
    web = replace(service(api, page), backing_services=("shop/api", "shop/page"))
    assert evaluate_endpoints(web, verdicts(h1=UP, h2=UNKNOWN).get) is None
    assert evaluate_endpoints(web, verdicts(h1=UP, h2=DOWN).get) is not None


def test_a_service_without_endpoints_is_reported_empty() -> None:
    empty = service()
    judged = evaluate_endpoints(empty, verdicts().get)
    assert judged == ()
    assert summarize(empty, (), Served()).total == 0


def test_counts_are_per_locality() -> None:
    web = service(endpoint(1), endpoint(2), endpoint(3, "b"), endpoint(4, "b", draining=True))
    report = summarize(
        web, evaluate_endpoints(web, verdicts(h2=DOWN).get) or (), Served(ingress=("gw-1",)), "eu"
    )
    assert [(str(p.locality), p.total, p.healthy, p.draining) for p in report.localities] == [
        ("eu/a", 2, 1, 0),
        ("eu/b", 2, 1, 1),
    ]
    assert [(f.address, f.reason) for f in report.failing] == [("10.0.0.2", "HTTP 503")]
    assert report.served.ingress == ("gw-1",)


conditions = st.lists(st.sampled_from([UP, DOWN, UNKNOWN, None]), max_size=40)


@given(conditions, st.randoms())
def test_reports_add_up_and_ignore_order(said: list[EndpointProbeStatus | None], shuffler: object) -> None:
    endpoints = [endpoint(i + 1, zone="ab"[i % 2]) for i in range(len(said))]
    known = {
        ServiceEndpointKey(WEB, one.address, 80): verdict
        for one, verdict in zip(endpoints, said, strict=True)
        if verdict
    }
    web = service(*endpoints)
    judged = evaluate_endpoints(web, known.get)
    if judged is None:
        assert said
        assert set(said) == {UNKNOWN}
        return
    report = summarize(web, judged, Served())
    assert report.total == sum(verdict != UNKNOWN for verdict in said)
    down = sum(verdict == DOWN for verdict in said)
    assert report.total - report.healthy == down
    assert len(report.failing) == min(down, MAX_FAILING)
    shuffled = list(endpoints)
    shuffler.shuffle(shuffled)  # type: ignore[attr-defined]
    other = replace(web, endpoints=tuple(shuffled))
    assert summarize(other, evaluate_endpoints(other, known.get) or (), Served()) == report


def test_ready_endpoints_of_a_headless_service_are_named() -> None:
    """The hostname comes from the source, or is the address with dashes. A shard holds 500 endpoints."""
    endpoints = [
        replace(endpoint(1), hostname="web-0"),
        endpoint(2),
        endpoint(3, draining=True),
        endpoint(4, ready=False),
        replace(endpoint(5), address="2001:db8::1"),
    ]
    judged = evaluate_endpoints(service(*endpoints), verdicts().get)
    assert judged is not None
    (shard,) = ready_endpoints(judged)
    assert [(one.hostname, one.address) for one in shard.endpoints] == [
        ("10-0-0-2", "10.0.0.2"),
        ("2001-0db8-0000-0000-0000-0000-0000-0001", "2001:db8::1"),
        ("web-0", "10.0.0.1"),
    ]
    many = service(*(replace(endpoint(1), address=f"10.1.{n // 250}.{n % 250}") for n in range(501)))
    judged = evaluate_endpoints(many, verdicts().get)
    assert judged is not None
    assert [len(shard.endpoints) for shard in ready_endpoints(judged)] == [500, 1]
    assert ready_endpoints(()) == ()


def test_the_report_lists_each_subset_beside_the_total_even_if_it_is_empty() -> None:
    web = service(
        replace(endpoint(1), labels={"version": "v1"}),
        replace(endpoint(2, "b"), labels={"version": "v1", "more": "x"}),
        endpoint(3),
    )
    judged = evaluate_endpoints(web, verdicts(h1=UP, h2=DOWN, h3=UP).get)
    assert judged is not None
    subsets = {"v1": {"version": "v1"}, "v2": {"version": "v2"}, "all": {}}
    report = summarize(web, judged, Served(), "eu", subsets)
    assert (report.total, report.healthy) == (3, 2)
    assert [(p.subset, p.locality.zone, p.total, p.healthy) for p in report.localities] == [
        *(("", "a", 2, 2), ("", "b", 1, 0), ("all", "a", 2, 2), ("all", "b", 1, 0)),
        *(("v1", "a", 1, 1), ("v1", "b", 1, 0), ("v2", "", 0, 0)),
    ]


def test_the_report_lists_the_service_ports_that_a_sidecar_intercepts():
    def sidecar_ports(*endpoints):
        ports = ServicePort(name="http", port=80), ServicePort(name="db", port=5432)
        web = replace(service(*endpoints), ports=ports)
        return summarize(web, evaluate_endpoints(web, lambda _: None), Served()).sidecar_ports

    injected = replace(endpoint(1), labels={INJECTED_LABEL: "true"}, additional_ports_by_name={"db": 6432})
    assert sidecar_ports(endpoint(2)) is UNSET
    assert sidecar_ports(injected, endpoint(2)) == (80, 5432)
    assert sidecar_ports(replace(injected, labels=injected.labels | {EXCLUDE_INBOUND_PORTS: "6432"})) == (80,)
    assert sidecar_ports(replace(injected, ready=False)) == (80, 5432)
    assert sidecar_ports(replace(injected, ready=False), endpoint(2)) is UNSET
