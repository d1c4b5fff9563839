# SPDX-License-Identifier: Apache-2.0
"""A witness checks an ingress that allows ten requests a second without a burst, in virtual time."""

import pytest

from gtm.health.ingress_hosts import CheckedHost, Ingress
from gtm.health.ingress_rule import grade_response
from gtm.model.ids import ServiceKey
from gtm.monitor.witness.ingress_monitor import IngressMonitor
from gtm.monitor.witness.settings import WitnessTiming

ADDRESS = "192.0.2.1"


class LimitedSite:
    """Rejects a request with 503 within 0.1 s of the last one that it accepted, as nginx does."""

    def __init__(self, host_count, ports):
        names = [f"app{number}" for number in range(host_count)]
        hosts = {
            name: CheckedHost(
                host=name, namespace="shop", cluster="eu", application=name, uses_tls_by_port=ports
            )
            for name in names
        }
        services = {ServiceKey("shop", name): (name,) for name in names}
        ingress = Ingress(
            address=ADDRESS,
            clusters=frozenset({"eu"}),
            hosts=hosts,
            services=frozenset(services),
            hosts_by_service=services,
        )
        self.monitor = IngressMonitor(WitnessTiming())
        self.monitor.update({ADDRESS: ingress}, {}, 0.0)
        self.status, self.rejected, self._now_s, self._accepted_at = 200, 0, 0.0, -1.0

    def run(self, seconds):
        """Return the hosts that were down at any time."""
        down = set()
        for _ in range(seconds * 20):
            self._now_s += 0.05
            for request in self.monitor.due(self._now_s):
                is_rejected = self._now_s - self._accepted_at < 0.1
                self.rejected += is_rejected
                self._accepted_at = self._accepted_at if is_rejected else self._now_s
                self.monitor.record(request, grade_response(503 if is_rejected else self.status), self._now_s)
            self.monitor.evaluate(self._now_s)
            down |= self.monitor.departures.hosts
        return down


SITES = pytest.mark.parametrize(
    ("host_count", "ports"), [(3, {443: True}), (10, {80: False, 443: True}), (30, {443: True})]
)


@SITES
def test_no_request_is_rejected_while_all_is_well(host_count, ports):
    site = LimitedSite(host_count, ports)
    assert (site.run(120), site.rejected) == (set(), 0)


@SITES
def test_the_burst_after_an_agent_falls_silent_removes_no_host(host_count, ports):
    site = LimitedSite(host_count, ports)
    site.run(62)
    site.monitor.set_silent_clusters({"eu"}, 62)
    assert not site.run(60)
    assert site.rejected


@SITES
def test_all_hosts_return_after_an_outage(host_count, ports):
    site = LimitedSite(host_count, ports)
    site.run(62)
    site.status = 503
    assert len(site.run(30)) == host_count
    site.status = 200
    site.run(40)
    assert not site.run(60)
