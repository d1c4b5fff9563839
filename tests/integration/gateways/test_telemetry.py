# SPDX-License-Identifier: Apache-2.0
"""Access logs, traces and metrics of real gateways, as Telemetry resources configure them."""

import json
import re
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import aiohttp
import pytest

from gtm.model.document import Document, TelemetryProviders
from gtm.model.syntax import access_log_format
from gtm.model.telemetry import LABELS
from gtm.xds.resource import LISTENER
from tests.integration.gateways.mesh import Mesh, Site, ask
from tests.integration.gateways.test_changes import load
from tests.support.collectors import Collector, Span
from tests.support.envoy import REPORTS_LOAD, eventually
from tests.support.gateway_world import policy_document, route
from tests.support.ports import free_port
from tests.unit.model.syntax.test_cel import TAKEN

pytestmark = pytest.mark.integration

NEAR = "127.0.61.9"
ACROSS = {"shop/web": (route("eu", {"us": 100}, ["eu"]), route("us", {"us": 100}, ["eu"]))}
PUBLIC: dict[str, Any] = {"side": "public", "host": "web.example.com"}


def telemetry(spec: str, namespace: str = "istio-system") -> Document:
    return policy_document(
        f"""
apiVersion: telemetry.istio.io/v1
kind: Telemetry
metadata: {{namespace: {namespace}, name: one}}
spec: {spec}
"""
    )


def providers(**found: dict[str, Any]) -> Document:
    listed = [{"name": name, **config} for name, config in found.items()]
    return policy_document(
        json.dumps(
            {
                "apiVersion": "gtm.internal/v1alpha1",
                "kind": "TelemetryProviders",
                "metadata": {"name": "all"},
                "spec": {"extensionProviders": listed},
            }
        )
    )


CLIENTS = policy_document(
    """
apiVersion: gtm.internal/v1alpha1
kind: ClientMap
metadata: {name: one}
spec:
  default: far
  localities:
    - {name: home, locality: {region: eu}, cidrs: [127.0.0.0/8]}
    - {name: far, locality: {region: us}}
"""
)


@pytest.fixture
async def collector() -> AsyncIterator[Collector]:
    """A collector for OTLP over gRPC."""
    found = await Collector().serve_grpc(NEAR)
    yield found
    await found.close()


def lines(path: Path) -> list[dict[str, Any]]:
    return [json.loads(line) for line in path.read_text().splitlines()] if path.exists() else []


async def hold(mesh: Mesh, *documents: Document) -> None:
    """Publish the resources, and wait until new connections reach the new listeners."""
    mesh.publish(policies=documents, routes=ACROSS)
    await mesh.settle()


async def fresh(site: Site, count: int = 1, **request: Any) -> list[dict[str, object]]:
    """Send each request on a new connection, and return what the backends received."""
    found = []
    for _ in range(count):
        async with aiohttp.ClientSession() as session:
            found.append((await ask(session, site, **request))[2])
    return found


async def test_access_logs_name_the_source_destination_and_reason_and_omit_secrets(
    mesh: Mesh, tmp_path: Path
) -> None:
    log, text = tmp_path / "access.json", tmp_path / "access.text"
    labels = {"path": str(text), "logFormat": {"text": "%REQ(:METHOD)% %RESPONSE_CODE%"}}
    files = providers(json={"envoyFileAccessLog": {"path": str(log)}}, text={"envoyFileAccessLog": labels})
    wanted = telemetry("{accessLogging: [{providers: [{name: json}, {name: text}]}]}")
    await hold(mesh, CLIENTS, files, wanted)
    eu = mesh.sites["eu"]
    secrets = {"authorization": "Bearer hidden", "cookie": "a=hidden", "x-request-id": "asked-by-me"}
    await fresh(eu, path="/a?token=hidden", headers=secrets)
    await fresh(eu, **PUBLIC)
    await fresh(eu, side="public", host="nobody.example.com")
    await eventually(lambda: len(lines(log)) == 5 == len(text.read_text().splitlines()), "five lines in both")
    by_side = {(line["side"], line["service"]): line for line in lines(log)}
    inside = by_side["egress", "shop/web"]
    assert {name: inside[name] for name in ("source_cluster", "cluster", "region", "reason", "fallback")} == {
        "source_cluster": "eu",
        "cluster": "us",
        "region": "us-region",
        "reason": "weighted",
        "fallback": None,
    }
    assert (inside["gateway"], inside["status"], inside["attempts"]) == ("eu-1", 200, 1)
    assert inside["upstream_host"] == f"{mesh.sites['us'].address}:{mesh.sites['us'].ports['ingress']}"
    assert (inside["path"], inside["request_id"]) == ("/a", "asked-by-me")
    arrived = [line for line in lines(log) if line["side"] == "ingress"]
    assert {(line["gateway"], line["source_cluster"], line["cluster"]) for line in arrived} == {
        ("us-1", "eu", "us")
    }
    assert "asked-by-me" in {line["request_id"] for line in arrived}
    assert by_side["public", "shop/web"]["client_locality"] == "home"
    assert (by_side["public", None]["flags"], by_side["public", None]["status"]) == ("NR", 404)
    assert "hidden" not in log.read_text() + text.read_text()
    assert sorted(text.read_text().splitlines()) == ["GET 200"] * 4 + ["GET 404"]


async def test_access_logs_reach_stdout_as_json_and_text(mesh: Mesh) -> None:
    both = "[{providers: [{name: envoy}, {name: stdout-text}], filter: {expression: response.code < 300}}]"
    await hold(mesh, telemetry(f"{{accessLogging: {both}}}"))
    eu = mesh.sites["eu"]
    assert eu.envoy is not None
    said = eu.envoy.stdout
    await fresh(eu, host="nobody.example.com")
    await fresh(eu)
    await eventually(lambda: len(said.lines()) == 2, "a line in either form")
    text, found = sorted(said.lines(), key=lambda line: line.startswith("{"))
    assert json.loads(found)["cluster"] == "us"
    assert 'service="shop/web" source_cluster="eu" cluster="us"' in text


async def test_text_access_logs_name_the_locality_cluster_and_reason(mesh: Mesh, tmp_path: Path) -> None:
    eu, log = mesh.sites["eu"], tmp_path / "access.text"
    assert eu.envoy is not None
    said = eu.envoy.stdout
    form = {"text": "%UPSTREAM_METADATA(gtm:reason)% %UPSTREAM_METADATA(gtm:fallback)%"}
    own = providers(own={"envoyFileAccessLog": {"path": str(log), "logFormat": form}})
    both = "{match: {mode: CLIENT}, providers: [{name: stdout-text}, {name: own}]}"
    await hold(mesh, CLIENTS, own, telemetry(f"{{accessLogging: [{both}]}}"))
    await fresh(eu, method="POST", **PUBLIC)
    gone = mesh.sites["us"].envoy
    assert gone is not None
    await gone.kill()
    (seen,) = await fresh(eu, **PUBLIC)
    await eventually(lambda: len(said.lines()) == 2 == len(log.read_text().splitlines()), "two lines in both")
    found = [dict(re.findall(r'(\w+)="([^"]*)"', line)) for line in said.lines()]
    names = ("client_locality", "cluster", "region", "reason", "fallback")
    assert [[line[name] for name in names] for line in found] == [
        ["home", "us", "us-region", "weighted", "-"],
        ["home", "eu", "eu-region", "fallback", "1"],
    ]
    assert found[1]["zone"] == {"eu/shop/web/0": "a", "eu/shop/web/1": "b"}[str(seen["backend"])]
    assert log.read_text().splitlines() == ["weighted -", "fallback 1"]


async def test_a_service_whose_log_is_off_has_no_lines(mesh: Mesh) -> None:
    eu = mesh.sites["eu"]
    assert eu.envoy is not None
    said, fleet = eu.envoy.stdout, telemetry("{accessLogging: [{providers: [{name: envoy}]}]}")
    for path, disabled in (("/before", "false"), ("/off", "true"), ("/after", "false")):
        await hold(mesh, fleet, telemetry(f"{{accessLogging: [{{disabled: {disabled}}}]}}", "shop"))
        await fresh(eu, path=path)
    await eventually(lambda: "/after" in "".join(said.lines()), "the last line")
    assert [json.loads(line)["path"] for line in said.lines()] == ["/before", "/after"]


async def test_toggling_a_services_access_log_changes_no_listener(
    mesh: Mesh, session: aiohttp.ClientSession, tmp_path: Path
) -> None:
    log, eu = tmp_path / "access.json", mesh.sites["eu"]
    files = providers(json={"envoyFileAccessLog": {"path": str(log)}})
    fleet = telemetry("{accessLogging: [{providers: [{name: json}]}]}")
    await hold(mesh, files, fleet)
    async with load(session, eu) as more:
        await more(5)
        before = eu.state.published.of(LISTENER) if eu.state.published else {}
        for disabled in ("true", "false", "true"):
            await hold(
                mesh, files, fleet, telemetry(f"{{accessLogging: [{{disabled: {disabled}}}]}}", "shop")
            )
            await more(5)
        assert eu.state.published is not None
        assert eu.state.published.of(LISTENER) == before
        # Listeners change under the same load: another format, and none at all.
        await hold(mesh, files, telemetry("{accessLogging: [{filter: {expression: response.code >= 500}}]}"))
        await more(20)
        await hold(mesh)
    async with aiohttp.ClientSession() as other:
        assert (await ask(other, eu))[0] == 200


def whole(spans: list[Span]) -> list[list[Span]]:
    """Return the traces that run from a root span through both clusters."""
    found = []
    for trace in {span.trace for span in spans}:
        chain = [span for span in spans if span.trace == trace and not span.parent]
        while chain and (after := [span for span in spans if span.parent == chain[-1].span]):
            chain.append(after[0])
        if len(chain) == 4:
            found.append(chain)
    return found


async def test_one_trace_spans_both_gateways_and_reaches_an_otlp_collector(
    mesh: Mesh, collector: Collector
) -> None:
    eu = mesh.sites["eu"]
    otel = providers(otel={"opentelemetry": {"service": NEAR, "port": collector.port}})
    tags = "{team: {literal: {value: red}}, agent: {header: {name: user-agent}}}"
    traced = f"providers: [{{name: otel}}], randomSamplingPercentage: 100, customTags: {tags}"
    await hold(mesh, otel, telemetry(f"{{tracing: [{{{traced}}}]}}"))
    known = "0af7651916cd43dd8448eb211c80319c"
    (seen,) = await fresh(eu, headers={"traceparent": f"00-{known}-b7ad6b7169203331-01"})
    await fresh(eu, 9)
    assert isinstance(seen["headers"], dict)
    assert seen["headers"]["traceparent"].startswith(f"00-{known}-")
    await eventually(lambda: bool(whole(collector.spans)), "a whole trace")
    chain = whole(collector.spans)[0]
    assert [(span.service, span.kind) for span in chain] == [
        ("gateway.eu", "SERVER"),
        ("gateway.eu", "CLIENT"),
        ("gateway.us", "SERVER"),
        ("gateway.us", "CLIENT"),
    ]
    first = chain[0].tags
    assert (first["gtm.service"], first["gtm.cluster"], first["gtm.reason"]) == ("shop/web", "us", "weighted")
    assert first["team"] == "red"
    await eventually(lambda: any(span.trace == known for span in collector.spans), "the caller's own trace")


async def test_otlp_over_http_exports_whole_traces_with_the_providers_headers(mesh: Mesh) -> None:
    collector = await Collector().serve_http(NEAR)
    try:
        http = {"path": "/v1/traces", "timeout": "5s", "headers": [{"name": "x-tenant", "value": "a%20b"}]}
        otel = providers(otel={"opentelemetry": {"service": NEAR, "port": collector.port, "http": http}})
        traced = "{tracing: [{providers: [{name: otel}], randomSamplingPercentage: 100}]}"
        await hold(mesh, otel, telemetry(traced))
        await fresh(mesh.sites["eu"], 6)
        await eventually(lambda: bool(whole(collector.spans)), "a whole trace")
        chain = whole(collector.spans)[0]
        assert [span.service for span in chain] == ["gateway.eu"] * 2 + ["gateway.us"] * 2
        assert (chain[0].tags["gtm.service"], chain[0].tags["gtm.cluster"]) == ("shop/web", "us")
        older = "envoy.access_loggers.stats" not in mesh.sites["eu"].extensions  # TEST_ENVOY
        assert collector.headers["x-tenant"] == ("a%%20b" if older else "a%20b")
    finally:
        await collector.close()


async def test_access_logs_reach_an_otlp_collector_only_while_enabled(
    mesh: Mesh, collector: Collector
) -> None:
    where = {"service": NEAR, "port": collector.port}
    form = {"text": "%REQ(:METHOD)% %PATH(NQ)% %RESPONSE_CODE%"}
    both = providers(fields={"envoyOtelAls": where}, text={"envoyOtelAls": {**where, "logFormat": form}})
    fleet = telemetry("{accessLogging: [{providers: [{name: fields}, {name: text}]}]}")
    for path, disabled in (("/before", "false"), ("/off", "true"), ("/after", "false")):
        await hold(mesh, both, fleet, telemetry(f"{{accessLogging: [{{disabled: {disabled}}}]}}", "shop"))
        await fresh(mesh.sites["eu"], path=f"{path}?token=hidden")

    def told(path: str) -> list[dict[str, str]]:
        return [line for line in collector.logs if path in line.get("path", line["body"])]

    await eventually(lambda: len(told("/before")) == 4 == len(told("/after")), "both forms of both gateways")
    assert told("/off") == []
    assert [line["body"] for line in told("/after") if "side" not in line] == ["GET /after 200"] * 2
    by_side = {line.get("side"): line for line in told("/after")}
    names = ("gateway", "service", "cluster", "region", "reason", "status")
    wanted = ["eu-1", "shop/web", "us", "us-region", "weighted", "200"]
    assert [by_side["egress"][name] for name in names] == wanted
    assert (by_side["ingress"]["gateway"], by_side["ingress"]["source_cluster"]) == ("us-1", "eu")
    assert "hidden" not in str(collector.logs)


async def test_zipkin_gets_whole_traces_and_both_b3_and_w3c_headers_propagate(mesh: Mesh) -> None:
    collector = await Collector().serve_http(NEAR)
    try:
        zipkin = providers(zipkin={"zipkin": {"service": NEAR, "port": collector.port}})
        traced = "{tracing: [{providers: [{name: zipkin}], randomSamplingPercentage: 100}]}"
        await hold(mesh, zipkin, telemetry(traced))
        seen = (await fresh(mesh.sites["eu"], 6))[0]["headers"]
        assert isinstance(seen, dict)
        assert seen["traceparent"].split("-")[1] == seen["x-b3-traceid"]
        await eventually(lambda: bool(whole(collector.spans)), "a whole trace")
        assert {span.service for span in whole(collector.spans)[0]} == {"eu", "us"}
    finally:
        await collector.close()


@pytest.mark.parametrize("protocol", ["zipkin", "opentelemetry"])
async def test_spans_omit_the_query(mesh: Mesh, protocol: str) -> None:
    collector = await (Collector().serve_http if protocol == "zipkin" else Collector().serve_grpc)(NEAR)
    try:
        provider = providers(traces={protocol: {"service": NEAR, "port": collector.port}})
        await hold(
            mesh,
            provider,
            telemetry("{tracing: [{providers: [{name: traces}], randomSamplingPercentage: 100}]}"),
        )
        (seen, *_) = await fresh(mesh.sites["eu"], 6, path="/a/b?token=hidden", **PUBLIC)
        assert seen["path"] == "/a/b?token=hidden"
        await eventually(lambda: bool(whole(collector.spans)), "a whole trace")
        assert "hidden" not in str(collector.spans)
        urls = {
            (span.service[-2:], span.tags["http.url"]) for span in collector.spans if "http.url" in span.tags
        }
        url = "http://web.example.com" + ("/a/b" if REPORTS_LOAD else "")  # Envoy 1.36 cannot format a tag.
        assert urls == {("eu", url), ("us", url)}
    finally:
        await collector.close()


async def test_zero_sampling_exports_no_span_and_a_dead_collector_fails_no_request(
    mesh: Mesh, session: aiohttp.ClientSession, collector: Collector
) -> None:
    eu, nobody = mesh.sites["eu"], free_port(NEAR)
    both = providers(
        otel={"opentelemetry": {"service": NEAR, "port": collector.port}},
        dead={"opentelemetry": {"service": NEAR, "port": nobody}},
        logs={"envoyOtelAls": {"service": NEAR, "port": nobody}},
        # Envoy's resolver rejects .onion names without sending a query (RFC 7686).
        missing={"zipkin": {"service": "nowhere.onion", "port": 9411}},
    )
    await hold(mesh, both, telemetry("{tracing: [{providers: [{name: otel}], randomSamplingPercentage: 0}]}"))
    seen = [str(found["headers"]) for found in await fresh(eu, 5)]
    assert all("-00'" in headers for headers in seen), "context travels, and says that nobody samples"
    for name in ("dead", "missing"):
        traced = f"tracing: [{{providers: [{{name: {name}}}], randomSamplingPercentage: 100}}]"
        await hold(mesh, both, telemetry(f"{{{traced}, accessLogging: [{{providers: [{{name: logs}}]}}]}}"))
        async with load(session, eu) as more:
            assert len(await fresh(eu, 10)) == 10
            await more(20)
    assert collector.spans == []


async def test_metrics_are_labelled_by_service_cluster_reason_and_status_class(mesh: Mesh) -> None:
    eu = mesh.sites["eu"]
    override = "{match: {metric: RESPONSE_SIZE}, disabled: true}"
    label = "{match: {metric: REQUEST_COUNT}, tagOverrides: {method: {value: request.method}}}"
    await hold(mesh, telemetry(f"{{metrics: [{{overrides: [{override}, {label}]}}]}}"))
    await fresh(eu, 3)
    values = ("shop/web", "egress", "eu", "us", "weighted", "2xx")
    labels = ",".join(f'{name}="{value}"' for name, value in zip(LABELS, values, strict=True))
    async with aiohttp.ClientSession() as session:

        async def scrape(path: str = "/metrics", method: str = "GET") -> tuple[int, str]:
            async with session.request(method, f"http://{eu.metrics}{path}") as answer:
                return answer.status, await answer.text()

        async def measured() -> bool:
            # Envoy adds histograms up when it flushes, every five seconds.
            wanted = f"envoy_gtm_request_duration_milliseconds_count{{{labels}}} 3"
            return wanted in (await scrape())[1]

        _, found = await scrape()
        if "envoy.access_loggers.stats" not in eu.extensions:
            return  # an older Envoy, which works on without these (TEST_ENVOY)
        assert f'envoy_gtm_requests_total{{{labels},method="GET"}} 3' in found
        own = 'envoy_cluster_name="shop/web|egress",gtm_service="shop/web",gtm_reach="egress"'
        assert f'envoy_cluster_upstream_rq_xx{{envoy_response_code_class="2",{own}}} 3' in found
        await eventually(measured, "the histogram")
        assert "response_bytes" not in found
        for path, method in (("/config_dump", "GET"), ("/metrics", "POST"), ("/quitquitquit", "POST")):
            assert (await scrape(path, method))[0] == 404, path


async def test_gateways_accept_every_log_filter_and_format_that_passes_validation(
    mesh: Mesh, tmp_path: Path
) -> None:
    log = tmp_path / "all.json"
    labels = {name.lower(): f"%{name}%" for name in access_log_format.PLAIN}
    labels |= {"day": "%START_TIME(%Y-%m-%d)%", "path": "%PATH(NQ)%", "code": "%CEL(response.code > 1)%"}
    names = [f"log-{index}" for index in range(len(TAKEN))]
    files = providers(**{name: {"envoyFileAccessLog": {"path": "/dev/null"}} for name in names})
    everything = providers(all={"envoyFileAccessLog": {"path": str(log), "logFormat": {"labels": labels}}})
    listed = TelemetryProviders.model_validate(
        {"metadata": {"name": "more"}, "spec": everything.model_dump(mode="json")["spec"]}
    )
    filters = [
        {"providers": [{"name": name}], "filter": {"expression": expression}}
        for name, expression in zip(names, TAKEN, strict=True)
    ]
    wanted = telemetry(json.dumps({"accessLogging": [*filters, {"providers": [{"name": "all"}]}]}))
    await hold(mesh, files, listed, wanted)
    await fresh(mesh.sites["eu"])
    await eventually(lambda: bool(lines(log)), "a line")
    assert lines(log)[0].keys() == labels.keys()
