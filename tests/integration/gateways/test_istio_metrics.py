# SPDX-License-Identifier: Apache-2.0
"""Istio's standard metrics, as a real Prometheus sees them during a canary release across two clusters."""

import asyncio
import shutil
from collections import Counter

import aiohttp
import pytest
import pytest_asyncio

from gtm.model.telemetry import ISTIO_LABELS
from tests.integration.gateways.mesh import apply, ask, running_mesh
from tests.support.envoy import eventually
from tests.support.gateway_metrics import counts, prometheus
from tests.support.gateway_world import route, service_document

pytestmark = [pytest.mark.integration, pytest.mark.asyncio(loop_scope="module")]

SERVICES = ("shop/web", "shop/web-primary", "shop/web-canary")
CANARY = "web-canary.shop.svc.cluster.local"
MANIFESTS = """
apiVersion: telemetry.istio.io/v1
kind: Telemetry
metadata: {namespace: istio-system, name: fleet}
spec: {metrics: [{providers: [{name: prometheus}, {name: istio}]}]}
---
apiVersion: networking.istio.io/v1beta1
kind: VirtualService
metadata: {namespace: shop, name: web}
spec:
  hosts: [web]
  gateways: [mesh]
  http:
    - route:
        - {destination: {host: web-primary}, weight: 50}
        - {destination: {host: web-canary}, weight: 50}
"""


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def mesh(tmp_path_factory, pki):
    """Every service runs in `us`, so requests from `eu` cross clusters and those from `us` stay local."""
    services = (service_document(SERVICES[0], ["web.example.com"]), *map(service_document, SERVICES[1:]))
    routes = dict.fromkeys(SERVICES, (route("eu", {"us": 100}), route("us", {"us": 100})))
    folder = tmp_path_factory.mktemp("mesh")
    async with running_mesh(folder, pki, ["eu", "us"], services, routes) as found:
        await apply(found, MANIFESTS)
        for site in found.sites.values():
            await eventually(lambda site=site: has_new_listeners(site), "the listeners are replaced")
        yield found
        assert found.refusals == []


async def has_new_listeners(site):
    async with aiohttp.ClientSession() as session:
        await ask(session, site, path="/", host="web-primary.shop.global")
    return await counts(site, "reporter")


def flagger_checks(target):
    """Return queries equivalent to Flagger's `request-success-rate` and `request-duration`."""
    chosen = f'reporter="destination",destination_workload_namespace="shop",destination_workload=~"{target}"'
    good = f'sum(rate(istio_requests_total{{{chosen},response_code!~"5.*"}}[5m]))'
    buckets = f"sum(rate(istio_request_duration_milliseconds_bucket{{{chosen}}}[5m])) by (le)"
    return (
        f"{good} / sum(rate(istio_requests_total{{{chosen}}}[5m])) * 100",
        f"histogram_quantile(0.99, {buckets})",
    )


def argo_success_rate(service):
    chosen = f'reporter="source",destination_service=~"{service}"'
    good = f'sum(irate(istio_requests_total{{{chosen},response_code!~"5.*"}}[5m]))'
    return f"{good} / sum(irate(istio_requests_total{{{chosen}}}[5m]))"


@pytest.mark.skipif(shutil.which("prometheus") is None, reason="no Prometheus (.ci/setup servers)")
async def test_canary_checks_see_a_bad_canary_and_count_each_request_once(mesh, tmp_path):
    good, bad = mesh.sites["us"].backends["shop/web-canary"]
    good.delay_s, bad.status = 0.06, 500
    sent = Counter()
    targets = [site.metrics for site in mesh.sites.values()]
    async with aiohttp.ClientSession() as session, prometheus(tmp_path, targets, session) as query:
        checks = (*flagger_checks("web"), argo_success_rate(CANARY), flagger_checks("web-primary")[0])

        async def measure():
            for name, site in mesh.sites.items():
                for status, _, body in await asyncio.gather(*(ask(session, site) for _ in range(8))):
                    sent[name, str(status)] += "canary" in body["backend"]
            success, p99_ms, argo, primary = [(await query(each)).get((), -1) for each in checks]
            return 0 < success < 99 and p99_ms >= 50 and 0 < argo < 0.99 and primary == 100

        await eventually(measure, "the checks fail the canary and pass the primary")
        assert len(+sent) == 4

        async def counted_once():
            by_code = "sum by (source_cluster, response_code) (istio_requests_total{%s})"
            timed = "sum(istio_request_duration_milliseconds_count{%s})"
            for reporter in ("source", "destination"):
                chosen = f'reporter="{reporter}",destination_service="{CANARY}",destination_cluster="us"'
                found = await query(by_code % chosen)
                if {key[::-1]: value for key, value in found.items()} != sent:
                    return False
                if await query(timed % chosen) != {(): sent.total()}:
                    return False
            return True

        await eventually(counted_once, f"each reporter counts {sent}")
        dashboard = (
            "sum by (connection_security_policy, destination_workload,"
            " source_workload, source_workload_namespace)"
            f' (rate(istio_requests_total{{reporter="destination",destination_service=~"{CANARY}"}}[5m])) > 0'
        )
        assert set(await query(dashboard)) == {
            (policy, "web", "unknown", "unknown") for policy in ("mutual_tls", "none")
        }


async def test_no_label_holds_text_from_the_caller(mesh):
    eu, us = mesh.sites["eu"], mesh.sites["us"]
    before = await counts(eu, "reporter") + await counts(us, "reporter")
    grpc = {"content-type": "application/grpc+chosen"}
    for backend in us.backends["shop/web-primary"]:
        backend.headers = {"grpc-status": "14"}
    async with aiohttp.ClientSession() as session:
        await ask(session, eu, host="chosen.example.com")
        await ask(session, eu, headers={"x-gtm-source": "chosen", "x-gtm-hops": "x" * 16})
        await ask(session, eu, side="public", host="web.example.com", headers={"x-gtm-source": "chosen"})
        await ask(session, eu, host="web-primary.shop.global", path="/chosen", headers=grpc)

    async def logged():
        return (await counts(eu, "reporter") + await counts(us, "reporter") - before) == {
            ("source",): 3,
            ("destination",): 2,
        }

    await eventually(logged, "all routed requests are counted")
    series = await counts(eu, *ISTIO_LABELS) + await counts(us, *ISTIO_LABELS)
    assert "chosen" not in str(series)
    shown = ("request_protocol", "grpc_response_status", "response_code", "destination_workload")
    assert set(await counts(eu, *shown, "destination_cluster")) >= {
        ("http", "", "508", "unknown", "unknown"),
        ("grpc", "14", "200", "web-primary", "us"),
    }
    assert await counts(eu, "service", metric="envoy_gtm_requests_total")
