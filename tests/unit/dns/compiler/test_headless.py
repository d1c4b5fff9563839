# SPDX-License-Identifier: Apache-2.0
"""Names of single endpoints: section 2.4 of the Multicluster Services DNS specification."""

import dns.rcode
import msgspec
import pytest

from gtm.dns.answer_table.service_inputs import HeadlessEndpoint, ServiceDns, service_dns
from gtm.dns.answer_table.table import AnswerTable
from gtm.dns.table import compile_table
from gtm.dns.zone import zone_from_document
from gtm.model.document import DnsZone, GlobalService
from gtm.model.ids import ServiceKey
from gtm.model.plan import Exclusion, Liveness, RoutingPlan
from gtm.model.reason import Because, Reason
from gtm.model.report import EndpointAddress, HeadlessEndpointShard
from tests.support.dns import addresses, ask, plan, route, service
from tests.unit.dns.compiler.test_services import CLUSTERSET

NAME = "web.shop.svc.clusterset.local"
ENDPOINTS = (
    HeadlessEndpoint("eu", "web-0", "10.1.0.1"),
    HeadlessEndpoint("eu", "web-0", "2001:db8:1::1"),
    HeadlessEndpoint("eu", "web-1", "10.1.0.2"),
    HeadlessEndpoint("us", "web-0", "10.2.0.1"),
)
ZONE = zone_from_document(
    DnsZone.model_validate(
        {
            "metadata": {"name": "clusterset"},
            "spec": {"origin": "clusterset.local", "zoneFile": CLUSTERSET, "multicluster": True},
        }
    )
)


def headless(
    *endpoints: HeadlessEndpoint, ports: tuple[tuple[str, int], ...] = (("http", 8080),)
) -> ServiceDns:
    return ServiceDns(headless=True, endpoints=endpoints, ports=ports)


def build(
    *endpoints: HeadlessEndpoint, routing: RoutingPlan | None = None, previous: AnswerTable | None = None
) -> AnswerTable:
    return compile_table(
        [ZONE], routing or plan(), services={"shop/web": headless(*endpoints)}, previous=previous
    )


def test_the_service_name_returns_every_endpoint() -> None:
    """Section 2.4.1: A and AAAA of all ready endpoints of all clusters."""
    table = build(*ENDPOINTS)
    assert sorted(addresses(ask(table, NAME))) == ["10.1.0.1", "10.1.0.2", "10.2.0.1"]
    assert addresses(ask(table, NAME, "AAAA")) == ["2001:db8:1::1"]
    assert ask(table, NAME).answer[0].ttl == 20
    assert not table.findings


def test_every_endpoint_has_a_name() -> None:
    """Section 2.4.1: `<hostname>.<clusterid>.<service>.<ns>.svc.<zone>`."""
    table = build(*ENDPOINTS)
    assert addresses(ask(table, f"web-0.eu.{NAME}")) == ["10.1.0.1"]
    assert addresses(ask(table, f"web-0.eu.{NAME}", "AAAA")) == ["2001:db8:1::1"]
    assert addresses(ask(table, f"web-0.us.{NAME}")) == ["10.2.0.1"]
    assert addresses(ask(table, f"WEB-1.EU.{NAME}")) == ["10.1.0.2"]
    assert ask(table, f"web-1.us.{NAME}").rcode() == dns.rcode.NXDOMAIN
    assert ask(table, f"eu.{NAME}").rcode() == dns.rcode.NOERROR
    assert not ask(table, f"eu.{NAME}").answer


def test_a_named_port_has_an_srv_record_for_every_endpoint() -> None:
    """Section 2.4.2: one SRV for each ready endpoint, with its own name as the target."""
    found = addresses(ask(build(*ENDPOINTS), f"_http._tcp.{NAME}", "SRV"))
    assert sorted(found) == [
        f"0 0 8080 web-0.eu.{NAME}.", f"0 0 8080 web-0.us.{NAME}.", f"0 0 8080 web-1.eu.{NAME}.",
    ]  # fmt: skip


def test_a_service_without_endpoints_is_nodata() -> None:
    """RFC 2308 section 2.2: the name exists, so the response is not NXDOMAIN."""
    reply = ask(build(), NAME)
    assert (reply.rcode(), reply.answer) == (dns.rcode.NOERROR, [])


def test_a_removed_endpoint_disappears_from_a_reused_table() -> None:
    before = build(*ENDPOINTS)
    after = build(*ENDPOINTS[1:], previous=before)
    assert sorted(addresses(ask(after, NAME))) == ["10.1.0.2", "10.2.0.1"]
    assert after.digest == build(*ENDPOINTS[1:]).digest


@pytest.mark.parametrize("how", ["lost", "inactive", "forced", "gateways"])
def test_endpoints_of_lost_inactive_or_forced_down_clusters_are_omitted(how: str) -> None:
    """A gateway failure does not remove endpoints, because their clients bypass the gateways."""
    routing = plan(
        web=service(
            msgspec.structs.replace(
                route("", eu=1),
                excluded=(
                    Exclusion(
                        cluster="us",
                        because=Because(Reason.FORCED_DOWN if how == "forced" else Reason.NO_GATEWAY),
                    ),
                ),
            )
        )
    )
    changes: dict[str, object] = {"lost": {"liveness": Liveness.LOST}, "inactive": {"active": False}}
    us = msgspec.structs.replace(routing.clusters["us"], **changes.get(how, {}))
    routing = msgspec.structs.replace(routing, clusters={**routing.clusters, "us": us})
    found = addresses(ask(build(*ENDPOINTS, routing=routing), NAME))
    assert ("10.2.0.1" in found) is (how == "gateways")


def test_reported_endpoints_are_used_only_for_headless_services() -> None:
    """The resource marks the service as headless, and agents report its ready endpoints."""
    body = {
        "metadata": {"namespace": "shop", "name": "web"},
        "spec": {"ports": [{"name": "http", "port": 80}], "headless": True},
    }
    document = GlobalService.model_validate(body)
    key = ServiceKey("shop", "web")
    shards = {
        ("us", "0"): HeadlessEndpointShard(
            endpoints=(EndpointAddress(address="10.2.0.1", hostname="web-0"),)
        ),
        ("eu", "1"): HeadlessEndpointShard(
            endpoints=(EndpointAddress(address="10.1.0.2", hostname="web-1"),)
        ),
        ("eu", "0"): HeadlessEndpointShard(
            endpoints=(EndpointAddress(address="10.1.0.1", hostname="web-0"),)
        ),
    }
    found = service_dns([document], None, {key: shards})["shop/web"]
    assert found.endpoints == (ENDPOINTS[0], ENDPOINTS[2], ENDPOINTS[3])
    plain = GlobalService.model_validate({**body, "spec": {**body["spec"], "headless": False}})
    assert not service_dns([plain], None, {key: shards})["shop/web"].endpoints
