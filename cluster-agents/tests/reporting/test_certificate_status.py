# SPDX-License-Identifier: Apache-2.0
"""What an agent reports about each public host's certificate, and when the report changes."""

import time

import pytest

from gtm.model.certificate_report import CertificateStatus
from gtm.xds.gateway.host_certificates import HostCertificate
from gtm.xds.snapshot import build_snapshot
from gtm_agent.certificates.key_pairs import parse_key_pair
from gtm_agent.certificates.status import (
    FIRST_CERTIFICATE_WAIT_S,
    AcmeOrderState,
    CertificateStatusTracker,
    ExpectedCertificate,
)
from gtm_agent.settings import GatewaySettings
from tests.support.gateway_world import Fleet, gateway, policy_document, route, service_document
from tests.support.host_certificates import secret_data

SHOP, BANK, VAULT = "shop.example.com", "bank.example.com", "vault.example.com"
HOUR_S = 3600
PASSTHROUGH = f"""
apiVersion: gateway.networking.k8s.io/v1
kind: TLSRoute
metadata: {{namespace: shop, name: vault}}
spec:
  parentRefs: [{{name: public}}]
  hostnames: [{VAULT}]
  rules: [{{backendRefs: [{{name: vault, port: 443}}]}}]
"""


@pytest.fixture(scope="module")
def assignment():
    services = (
        service_document("shop/web", [SHOP]),
        service_document("bank/web", [BANK]),
        service_document("shop/vault", [VAULT], protocol="TLS", port=443),
    )
    fleet = Fleet(
        domains={"eu": "eu.test"},
        gateways={"eu": (gateway("eu-1", "127.0.0.1"),)},
        services=services,
        exports={str(each.service): ("eu",) for each in services},
        routes={str(each.service): (route("eu", {"eu": 100}),) for each in services},
        policies=(policy_document(PASSTHROUGH),),
    )
    return build_snapshot(fleet.world(), fleet.plan(), "eu")


def key_pair(*hosts):
    """It was issued a day ago, and expires in a day."""
    return parse_key_pair(secret_data("test", *hosts))


class Site:
    def __init__(self, assignment, defaults=(None,), expected=None, **settings):
        self.now_s, self.certificates, self.writes = time.time(), (), 0
        pairs = {f"gw-{index}": pair and (pair.chain, pair.key) for index, pair in enumerate(defaults)}
        self.tracker = CertificateStatusTracker(
            [GatewaySettings(name=name, address="127.0.0.1", public=443, **settings) for name in pairs],
            lambda: assignment,
            lambda: self.certificates,
            pairs.get,
            None if expected is None else lambda: expected,
            lambda: self.now_s,
        )
        self.tracker.on_change = self._count

    def _count(self):
        self.writes += 1

    def install(self, host):
        self.certificates = (HostCertificate(namespace="shop", hostname=host, key_pair=key_pair(host)),)

    def state(self, host, after_s=0):
        self.now_s += after_s
        self.tracker.refresh()
        return self.tracker.report.hosts[host]


@pytest.mark.parametrize("settings", [{}, {"public_secret": "tls"}, {"public_trusted_hops": 1}])
def test_a_gateway_without_key_pairs_has_no_report(assignment, settings):
    site = Site(assignment, **settings)
    site.tracker.refresh()
    assert site.tracker.report is None


def test_a_default_certificate_counts_for_its_own_names_until_it_expires(assignment):
    site = Site(assignment, [key_pair(SHOP)])
    statuses = [site.state(host).status for host in (SHOP, BANK, VAULT)]
    assert statuses == ["valid", "not-configured", "external"]
    hourly = [site.state(SHOP, HOUR_S - 1) for _ in range(30)]
    assert [state.is_late for state in hourly].index(True) == 16
    assert [state.status for state in hourly].index(CertificateStatus.EXPIRED) == 24
    assert site.writes == 4, "the first report, and one when each host is late or expires"


def test_the_worst_gateway_decides(assignment):
    site = Site(assignment, [key_pair(SHOP, BANK), key_pair(SHOP)])
    assert [site.state(host).status for host in (SHOP, BANK)] == ["valid", "not-configured"]


def test_a_reference_speaks_only_for_its_namespace(assignment):
    site = Site(assignment, expected=(ExpectedCertificate("shop", "*.example.com", "Secret shop/tls: 404"),))
    assert (site.state(SHOP).status, site.state(SHOP).error) == ("missing", "Secret shop/tls: 404")
    assert site.state(BANK).status == "not-configured"


@pytest.mark.parametrize(("hostname", "has_error"), [(SHOP, True), ("*.example.com", False), ("", False)])
def test_a_secret_for_other_names_is_an_error_only_if_the_listener_names_the_host(
    assignment, hostname, has_error
):
    state = Site(assignment, expected=(ExpectedCertificate("shop", hostname, ""),)).state(SHOP)
    assert (state.status, bool(state.error)) == ("missing", has_error)


@pytest.mark.parametrize(
    ("settings", "orders", "status"),
    [
        ({"public_trusted_hops": 1}, {}, "external"),
        ({"public_trusted_hops": 1}, {SHOP: AcmeOrderState()}, "expired"),
        ({"public_secret": "tls"}, {}, "expired"),
    ],
)
def test_the_clients_of_a_trusted_proxy_do_not_see_an_expired_secret(assignment, settings, orders, status):
    site = Site(assignment, **settings)
    site.install(SHOP)
    site.tracker.set_acme_orders(orders)
    assert site.state(SHOP).status == "valid"
    state = site.state(SHOP, 25 * HOUR_S)
    assert (state.status, state.is_late) == (status, status == "expired")


def test_a_first_certificate_is_late_only_after_a_wait_that_survives_a_restart(assignment):
    site, orders = Site(assignment), {SHOP: AcmeOrderState(error="CAA forbids it", next_attempt_s=5.0)}
    site.tracker.set_acme_orders(orders)
    state = site.state(SHOP, FIRST_CERTIFICATE_WAIT_S - 1)
    assert (state.status, state.error, state.next_attempt_s) == ("missing", "CAA forbids it", 5.0)
    assert not state.is_late
    assert site.state(SHOP, 2).is_late
    restarted = Site(assignment)
    restarted.tracker.set_acme_orders(orders)
    restarted.tracker.restore(site.tracker.report)
    assert restarted.state(SHOP).is_late
    restarted.install(SHOP)
    assert (restarted.state(SHOP).status, restarted.state(SHOP).is_late) == ("valid", False)


def test_a_failing_renewal_is_late_long_before_the_expiry(assignment):
    site = Site(assignment)
    site.install(SHOP)
    site.tracker.set_acme_orders({SHOP: AcmeOrderState(error="connection refused")})
    assert not site.state(SHOP, HOUR_S).is_late
    state = site.state(SHOP, HOUR_S + 1)
    assert (state.status, state.is_late) == ("valid", True)
    site.install(SHOP)
    site.tracker.set_acme_orders({SHOP: AcmeOrderState()})
    assert not site.state(SHOP).is_late


def test_the_stored_report_stays_until_the_certificates_have_been_read(assignment):
    before = Site(assignment, [key_pair(SHOP)])
    before.tracker.refresh()
    site = Site(assignment, expected=())
    site.certificates = None
    site.tracker.restore(before.tracker.report)
    assert site.state(SHOP).status == "valid"
    site.certificates = ()
    assert site.state(SHOP).status == "not-configured"


def test_the_report_says_which_hosts_only_a_wildcard_covers(assignment):
    site = Site(assignment, defaults=(key_pair(SHOP, "*.example.com"),))
    site.tracker.refresh()
    assert [site.tracker.report.hosts[host].is_by_wildcard for host in (SHOP, BANK)] == [False, True]
