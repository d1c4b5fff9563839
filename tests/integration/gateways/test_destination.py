# SPDX-License-Identifier: Apache-2.0
"""How a DestinationRule affects requests through real gateways."""

import asyncio
import ssl
from collections import Counter

import aiohttp
import grpc
import pytest

from gtm.model.document import Document
from tests.integration.gateways.mesh import Mesh, ask
from tests.integration.gateways.streams import GrpcBackend
from tests.support.envoy import Backend, eventually
from tests.support.gateway_world import policy_document, retrying, route
from tests.support.pki import LabPki
from tests.support.waiting import until_answered

pytestmark = pytest.mark.integration


def rule(policy: str, subsets: str = "[]") -> tuple[Document]:
    text = f"""
apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {{namespace: shop, name: web}}
spec: {{host: web, trafficPolicy: {policy}, subsets: {subsets}}}
"""
    return (policy_document(text),)


EVERYTHING = """{
  loadBalancer: {simple: LEAST_REQUEST, warmup: {duration: 1m, minimumPercent: 5, aggression: 2}},
  connectionPool: {
    tcp: {maxConnections: 10, connectTimeout: 200ms, idleTimeout: 9s, maxConnectionDuration: 1h,
          tcpKeepalive: {probes: 3, time: 7200s, interval: 75s}},
    http: {http1MaxPendingRequests: 10, http2MaxRequests: 20, maxRequestsPerConnection: 3, maxRetries: 20,
           idleTimeout: 8s}},
  outlierDetection: {splitExternalLocalOriginErrors: false, consecutiveErrors: 4, consecutive5xxErrors: 5,
    interval: 1s, baseEjectionTime: 1m, maxEjectionPercent: 60, minHealthPercent: 5,
    failurePercentageThreshold: 80},
  retryBudget: {percent: 25, minRetryConcurrency: 9}}"""
BALANCERS = (
    EVERYTHING,
    "{loadBalancer: {simple: RANDOM}}",
    "{loadBalancer: {warmupDurationSecs: 30s}}",
    "{loadBalancer: {consistentHash: {useSourceIp: true, ringHash: {minimumRingSize: 32}}}}",
    "{loadBalancer: {consistentHash: {useSourceIp: true, maglev: {tableSize: 101}}}}",
)


async def test_envoy_accepts_every_traffic_policy_field_and_serves(
    mesh: Mesh, session: aiohttp.ClientSession
) -> None:
    for policy in BALANCERS:
        mesh.publish(policies=rule(policy, "[{name: v1, labels: {version: v1}}]"))
        await mesh.settle()
        for site in mesh.sites.values():
            assert (await ask(session, site))[0] == 200
    assert mesh.refusals == []


@pytest.mark.parametrize(
    ("key", "headers", "path"),
    [
        ("httpHeaderName: x-user", {"x-user": "{}"}, "/"),
        (
            "httpCookie: {name: user, ttl: 9s, attributes: [{name: SameSite, value: Strict}]}",
            {"cookie": "user={}"},
            "/",
        ),
        ("httpQueryParameterName: user", {}, "/?user={}"),
        ("useSourceIp: true", {}, "/"),
    ],
)
async def test_a_hash_sends_one_user_to_one_endpoint_in_any_cluster(
    mesh: Mesh, session: aiohttp.ClientSession, key: str, headers: dict[str, str], path: str
) -> None:
    mesh.publish(
        policies=rule(f"{{loadBalancer: {{consistentHash: {{{key}}}}}}}"),
        routes={"shop/web": (route("eu", {"eu": 50, "us": 50}), route("us", {"us": 100}))},
    )
    await mesh.settle()
    eu = mesh.sites["eu"]
    seen: dict[str, set[str]] = {}
    for user in [f"u{number}" for number in range(24)] * 2:
        told = {name: value.format(user) for name, value in headers.items()}
        # A POST: a GET that a stalled machine answers late would be tried again elsewhere.
        status, _, body = await ask(session, eu, method="POST", headers=told, path=path.format(user))
        assert status == 200
        seen.setdefault(user, set()).add(str(body["backend"]))
    assert all(len(found) == 1 for found in seen.values()), seen
    everywhere = set().union(*seen.values())
    assert len(everywhere) == 1 if "Source" in key else len(everywhere) >= 3, everywhere
    made = (await ask(session, eu))[1].get("set-cookie", "")
    assert ("Max-Age=9" in made and "SameSite=Strict" in made) == ("Cookie" in key), made


async def test_an_h2_upgrade_reaches_endpoints_that_speak_only_http2(mesh: Mesh) -> None:
    eu, us = mesh.sites["eu"], mesh.sites["us"]
    for plain in us.backends["shop/web"]:
        await plain.close()
    us.backends["shop/web"] = [await GrpcBackend("us-0").start(us.address)]
    everywhere = {"shop/web": (route("eu", {"us": 100}), route("us", {"us": 100}))}
    pool = "{h2UpgradePolicy: UPGRADE, http2KeepAlive: {interval: 5s, timeout: 2s}, maxConcurrentStreams: 9}"
    mesh.publish(policies=rule(f"{{connectionPool: {{http: {pool}}}}}"), routes=everywhere)
    await mesh.settle()
    options = [("grpc.default_authority", "web.shop.global")]
    async with grpc.aio.insecure_channel(f"{eu.address}:{eu.ports['egress']}", options=options) as channel:
        assert await channel.unary_unary("/echo.Echo/Say")(b"", timeout=45) == b"us-0"


async def test_a_connection_closes_after_max_requests_per_connection(
    mesh: Mesh, session: aiohttp.ClientSession
) -> None:
    eu = mesh.sites["eu"]
    mesh.publish(policies=rule("{connectionPool: {http: {maxRequestsPerConnection: 1}}}"))
    await mesh.settle()
    assert eu.envoy is not None
    before = await eu.envoy.counters("^cluster.shop/web.egress.upstream_cx_total$")
    for _ in range(5):
        await ask(session, eu)
    after = await eu.envoy.counters("^cluster.shop/web.egress.upstream_cx_total$")
    assert sum(after.values()) - sum(before.values()) >= 5


async def test_requests_that_overflow_the_connection_pool_get_503(
    mesh: Mesh, session: aiohttp.ClientSession
) -> None:
    eu = mesh.sites["eu"]
    pool = "{tcp: {maxConnections: 1}, http: {http1MaxPendingRequests: 1}}"
    mesh.publish(policies=rule(f"{{connectionPool: {pool}}}"))
    await mesh.settle()
    for backend in eu.backends["shop/web"]:
        backend.delay_s = 0.5
    answers = await asyncio.gather(*(ask(session, eu, method="POST") for _ in range(12)))
    found = Counter(status for status, _, _ in answers)
    assert set(found) == {200, 503}, found
    assert eu.envoy is not None
    overflow = await eu.envoy.counters("^cluster.shop/web.egress.upstream_rq_pending_overflow$")
    assert sum(overflow.values()) >= found[503]


async def test_limits_on_idle_time_requests_retries_and_ejections_apply(
    mesh: Mesh, session: aiohttp.ClientSession
) -> None:
    eu = mesh.sites["eu"]
    assert eu.envoy is not None
    envoy = eu.envoy

    async def hold(policy: str) -> None:
        mesh.publish(policies=rule(policy))
        await mesh.settle()

    async def counted(name: str) -> int:
        return sum((await envoy.counters(f"^cluster.shop/web.egress.{name}$")).values())

    await hold("{connectionPool: {http: {idleTimeout: 100ms}}}")
    assert (await ask(session, eu))[0] == 200

    async def is_idle() -> bool:
        return not await counted("upstream_cx_active")

    await eventually(is_idle, "idle connections end")
    for backend in eu.backends["shop/web"]:
        backend.delay_s = 0.3
    await hold("{connectionPool: {http: {http2MaxRequests: 2}}}")
    found = Counter(
        status for status, _, _ in await asyncio.gather(*(ask(session, eu, method="POST") for _ in range(12)))
    )
    assert found.keys() == {200, 503}
    assert found[200] < 6, found
    for backend in eu.backends["shop/web"]:
        backend.status = 503
    mesh.publish(policies=(*rule("{connectionPool: {http: {maxRetries: 1}}}"), retrying()))
    await mesh.settle()
    await asyncio.gather(*(ask(session, eu) for _ in range(12)))
    assert await counted("upstream_rq_retry_overflow") > 3
    for backend in eu.backends["shop/web"]:
        backend.status, backend.delay_s = 502, 0.0
    # Of three endpoints, us's gateway among them, one is a third; at 30 % no second one is ejected.
    for percent, left in ((30, 502), (100, 200)):
        outlier = f"consecutiveGatewayErrors: 2, baseEjectionTime: 1m, maxEjectionPercent: {percent}"
        await hold(f"{{outlierDetection: {{{outlier}}}}}")
        statuses = [(await ask(session, eu, method="POST"))[0] for _ in range(20)]
        while statuses[-10:] != [left] * 10:
            assert len(statuses) < 1000, statuses
            statuses.append((await ask(session, eu, method="POST"))[0])


async def test_min_health_percent_decides_whether_unhealthy_endpoints_get_requests(
    mesh: Mesh, session: aiohttp.ClientSession
) -> None:
    eu = mesh.sites["eu"]
    eu.unhealthy = {backend.name for backend in eu.backends["shop/web"]}
    for percent, status in ((0, 503), (5, 200)):
        outlier = f"{{outlierDetection: {{minHealthPercent: {percent}}}}}"
        mesh.publish(policies=rule(outlier), routes={"shop/web": (route("eu", {"eu": 100}),)})
        await mesh.settle()
        assert (await ask(session, eu, method="POST"))[0] == status


async def test_endpoints_that_return_errors_are_ejected_only_with_outlier_detection(
    mesh: Mesh, session: aiohttp.ClientSession
) -> None:
    eu = mesh.sites["eu"]
    bad, good = eu.backends["shop/web"]
    bad.status = 500
    for _ in range(12):
        await ask(session, eu)
    assert min(bad.requests["GET"], good.requests["GET"]) > 3, "without a rule nothing is left out for a 500"
    us = mesh.sites["us"]
    us.backends["shop/web"][0].status = 429
    for site, status, codes in ((eu, 500, []), (us, 429, [503, 429])):
        told = f"consecutive5xxErrors: 2, outlierDetectionHttpErrorCodes: {codes}, baseEjectionTime: 1m"
        mesh.publish(policies=rule(f"{{outlierDetection: {{{told}}}}}"))
        await mesh.settle()
        # Envoy ejects on its main thread, so on a busy machine some more requests may still find the bad one.
        statuses: list[int] = []
        while statuses[-10:] != [200] * 10:
            assert len(statuses) < 1000, statuses
            statuses.append((await ask(session, site))[0])
        assert statuses.count(status) >= 2


async def test_an_ejected_endpoint_returns_after_the_base_ejection_time(
    mesh: Mesh, session: aiohttp.ClientSession
) -> None:
    eu, loop, away_s = mesh.sites["eu"], asyncio.get_running_loop(), 2
    bad, good = eu.backends["shop/web"]
    outlier = f"{{consecutive5xxErrors: 2, interval: 100ms, baseEjectionTime: {away_s}s}}"
    mesh.publish(
        policies=rule(f"{{outlierDetection: {outlier}}}"), routes={"shop/web": (route("eu", {"eu": 100}),)}
    )
    await mesh.settle()
    bad.status = 500
    failed: list[float] = []

    async def who() -> str:
        asked = loop.time()
        status, _, body = await ask(session, eu, method="POST")
        if status != 200:
            failed.append(asked)
        return str(body.get("backend"))

    async def is_out() -> bool:
        return {await who() for _ in range(30)} == {good.name}

    async def is_back() -> bool:
        return await who() == str(bad.name)

    await until_answered(is_out)
    bad.status = 200
    await until_answered(is_back)
    # It was ejected for its second failure at the earliest.
    assert loop.time() - failed[1] >= away_s
    assert {await who() for _ in range(30)} >= {good.name, bad.name}


async def test_the_deprecated_consecutive_errors_field_sets_the_ejection_threshold(
    mesh: Mesh, session: aiohttp.ClientSession
) -> None:
    eu = mesh.sites["eu"]
    eu.backends["shop/web"][0].status = 502
    mesh.publish(policies=rule("{outlierDetection: {consecutiveErrors: 20, baseEjectionTime: 1m}}"))
    await mesh.settle()
    statuses: list[int] = []
    while statuses[-10:] != [200] * 10:
        assert len(statuses) < 1000, statuses
        statuses.append((await ask(session, eu, method="POST"))[0])
    assert statuses.count(502) >= 20, "without the rule three would do"


async def test_a_destination_rule_originates_tls_and_mtls_to_local_endpoints(
    mesh: Mesh, session: aiohttp.ClientSession, pki: LabPki
) -> None:
    eu, files = mesh.sites["eu"], pki.gateway("eu")
    server = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    server.load_cert_chain(files.svid_path, files.key_path)
    anchors = eu.folder / "endpoint-anchors.pem"
    anchors.write_bytes(mesh.fleet.bundles[files.current().spiffe_id.trust_domain].pem())
    for plain in eu.backends["shop/web"]:
        await plain.close()
    eu.backends["shop/web"] = [await Backend("eu/shop/web/tls").start(eu.address, tls=server)]
    name = files.current().spiffe_id
    for names, status in ((f"[{name}]", 200), ("[spiffe://nobody/x]", 503)):
        tls = f"{{mode: SIMPLE, caCertificates: {anchors}, subjectAltNames: {names}}}"
        mesh.publish(policies=rule(f"{{tls: {tls}}}"), routes={"shop/web": (route("eu", {"eu": 100}),)})
        await mesh.settle()
        # Behind the ingress, too, own endpoints are spoken to this way: us asks eu below.
        assert (await ask(session, eu, method="POST"))[0] == status
    server.load_verify_locations(anchors)
    server.verify_mode = ssl.CERT_REQUIRED
    own = f"clientCertificate: {files.svid_path}, privateKey: {files.key_path}"
    tls = f"{{mode: MUTUAL, {own}, caCertificates: {anchors}, subjectAltNames: [{name}]}}"
    mesh.publish(
        policies=rule(f"{{tls: {tls}}}"),
        routes={"shop/web": (route("eu", {"eu": 100}), route("us", {"eu": 100}))},
    )
    await mesh.settle()

    async def answers() -> bool:
        status, _, body = await ask(session, mesh.sites["us"])
        return status == 200 and body["backend"] == "eu/shop/web/tls"

    await eventually(answers, "us reaches eu's endpoint, which asks for a certificate")


async def test_a_subset_holds_labelled_endpoints_of_all_clusters(mesh: Mesh) -> None:
    for site in mesh.sites.values():
        site.labels = {site.backends["shop/web"][0].name: {"version": "v1"}}
    mesh.publish(policies=rule("{}", "[{name: v1, labels: {version: v1}}]"))
    await mesh.settle()
    eu = mesh.sites["eu"]
    assert eu.envoy is not None
    labelled = eu.backends["shop/web"][0]
    for name, count in (("local", 1), ("egress", 2)):
        found = await eu.envoy.counters(f"^cluster.shop/web.v1.{name}.membership_total$")
        assert list(found.values()) == [count]
    assert f"shop/web|v1|local::{labelled.address}:{labelled.port}::" in await eu.envoy.get("/clusters")
