# SPDX-License-Identifier: Apache-2.0
"""The translation of Telemetry resources for a service, and warnings for ineffective settings."""

import pytest

from gtm.model.document import GlobalService, Telemetry, TelemetryProviders
from gtm.model.telemetry import Log, Metrics, WorkloadMode
from gtm.policy.analysis.rules import analyze
from gtm.policy.load import load_documents
from gtm.policy.translate.telemetry import fleet_telemetry, read_providers, telemetry_of

PROVIDERS = """
apiVersion: gtm.internal/v1alpha1
kind: TelemetryProviders
metadata: {name: all}
spec:
  extensionProviders:
    - {name: file, envoyFileAccessLog: {path: /var/log/access}}
    - {name: otel, opentelemetry: {service: otel/collector.otel.svc, port: 4317}}
    - {name: zipkin, zipkin: {service: "::1", port: 9411}}
    - {name: authz}
"""


def telemetry(spec: str, name: str = "one", namespace: str = "istio-system") -> Telemetry:
    text = f"""
apiVersion: telemetry.istio.io/v1alpha1
kind: Telemetry
metadata: {{namespace: {namespace}, name: {name}}}
spec: {spec}
"""
    documents, findings = load_documents(text)
    assert not findings, [str(finding) for finding in findings]
    assert isinstance(documents[0], Telemetry)
    return documents[0]


def providers(text: str = PROVIDERS) -> TelemetryProviders:
    (document,), findings = load_documents(text)
    assert not findings
    assert isinstance(document, TelemetryProviders)
    return document


def service(name: str = "web", **labels: str) -> GlobalService:
    return GlobalService.model_validate(
        {
            "metadata": {"namespace": "shop", "name": name, "labels": labels},
            "spec": {"ports": [{"name": "http", "port": 80, "protocol": "HTTP"}]},
        }
    )


def logs(*documents: Telemetry, way: WorkloadMode = WorkloadMode.CLIENT) -> dict[str, str]:
    """Providers that lines of shop/web go to, with their condition."""
    told = telemetry_of(documents, read_providers([providers()]), service(app="web")).of(way)
    return {one.provider: one.when for one in told.enabled_logs_and_metrics if isinstance(one, Log)}


def test_the_closest_document_counts_field_by_field() -> None:
    fleet = telemetry("{accessLogging: [{providers: [{name: stdout-text}]}]}")
    near = telemetry("{accessLogging: [{filter: {expression: response.code > 1}}]}", namespace="shop")
    mine = telemetry(
        "{selector: {matchLabels: {app: web}}, accessLogging: [{disabled: true}]}", "mine", "shop"
    )
    other = telemetry("{selector: {matchLabels: {app: cart}}, accessLogging: [{}]}", "cart", "shop")
    assert logs() == {}
    assert logs(fleet) == {"stdout-text": ""}
    assert logs(fleet, near) == {"stdout-text": "response.code > 1"}
    assert logs(mine, other, near, fleet) == {}
    assert logs(fleet, other) == {"stdout-text": ""}
    assert logs(near) == {"stdout-json": "response.code > 1"}
    assert logs(fleet, telemetry("{accessLogging: [{providers: [{name: file}]}]}", namespace="shop")) == {
        "file": ""
    }


def test_a_side_and_an_older_document() -> None:
    arriving = telemetry("{accessLogging: [{match: {mode: SERVER}, providers: [{name: envoy}]}]}")
    assert (logs(arriving), logs(arriving, way=WorkloadMode.SERVER)) == ({}, {"stdout-json": ""})
    older, newer = telemetry("{accessLogging: [{}]}"), telemetry("{accessLogging: [{disabled: true}]}", "two")
    assert logs(older, newer) == {"stdout-json": ""}
    assert logs(newer, older) == {}


def test_disabled_telemetry_stays_configured_on_listeners() -> None:
    off = telemetry("{accessLogging: [{providers: [{name: file}], disabled: true}]}")
    told = telemetry_of([off], read_providers([providers()]), service()).client
    assert (len(told.declared_logs_and_metrics), told.enabled_logs_and_metrics) == (1, frozenset())


def test_sampling_and_tags() -> None:
    tag = "customTags: {a: {environment: {name: HOME}}}"
    fleet = telemetry(f"{{tracing: [{{providers: [{{name: otel}}], {tag}}}]}}")
    more = telemetry("{tracing: [{randomSamplingPercentage: 12.5}]}", namespace="shop")
    off = telemetry("{tracing: [{disableSpanReporting: true}]}", namespace="shop")
    known = read_providers([providers()])

    def percent(*documents: Telemetry) -> float:
        return telemetry_of(documents, known, service()).client.sampling.percent

    assert [percent(), percent(fleet), percent(fleet, more), percent(fleet, off)] == [0, 1, 12.5, 0]
    assert [tag.name for tag in telemetry_of([fleet, more], known, service()).client.sampling.tags] == ["a"]
    tracer = fleet_telemetry([more, fleet], known, []).tracer
    assert tracer is not None
    assert (tracer.protocol, tracer.collector.host) == ("otlp-grpc", "collector.otel.svc")
    assert fleet_telemetry([more], known, []).tracer is None


def test_metrics_and_their_labels() -> None:
    rules = (
        "{match: {metric: ALL_METRICS}, tagOverrides: {reason: {operation: REMOVE}}}, "
        "{match: {metric: REQUEST_SIZE, mode: CLIENT}, disabled: true}"
    )
    found = telemetry(f"{{metrics: [{{providers: [{{name: prometheus}}], overrides: [{rules}]}}]}}")
    told = telemetry_of([found], read_providers([]), service())
    (inside,), (arriving,) = told.client.enabled_logs_and_metrics, told.server.enabled_logs_and_metrics
    assert isinstance(inside, Metrics)
    assert isinstance(arriving, Metrics)
    assert [metric.name for metric in inside.metrics] == [
        "REQUEST_COUNT",
        "REQUEST_DURATION",
        "RESPONSE_SIZE",
    ]
    assert len(arriving.metrics) == 4
    assert {metric.tags for metric in arriving.metrics} == {(("reason", ""),)}


@pytest.mark.parametrize(
    ("spec", "path", "message"),
    [
        ("{accessLogging: [{providers: [{name: fil}]}]}", "accessLogging[0].providers[0].name", "fil"),
        (
            "{accessLogging: [{providers: [{name: otel}]}]}",
            "accessLogging[0].providers[0]",
            "doesn't accept access logs",
        ),
        ("{tracing: [{providers: [{name: authz}]}]}", "tracing[0].providers[0].name", "doesn't accept spans"),
        ("{tracing: [{}]}", "tracing[0]", "nothing is traced"),
        ("{metrics: [{overrides: [{match: {metric: TCP_SENT_BYTES}}]}]}", "overrides[0].match", "TCP_SENT"),
        (
            "{metrics: [{overrides: [{tagOverrides: {resaon: {operation: REMOVE}}}]}]}",
            "overrides[0].tagOverrides.resaon",
            "no metric has a label",
        ),
        ("{selector: {matchLabels: {app: gone}}, metrics: [{}]}", "spec", "matches no GlobalService"),
    ],
)
def test_ineffective_settings_are_reported(spec: str, path: str, message: str) -> None:
    found = analyze([providers(), service(app="web"), telemetry(spec)])
    assert [(one.path, one.message) for one in found if path in one.path and message in one.message]


def test_labels_may_be_written_as_istios_own_examples_are() -> None:
    rule = "tagOverrides: {port: {value: 'string(destination.port)'}, host: {value: request.host}}"
    found = telemetry(f"{{metrics: [{{overrides: [{{match: {{metric: REQUEST_COUNT}}, {rule}}}]}}]}}")
    (told,) = telemetry_of([found], read_providers([]), service()).client.enabled_logs_and_metrics
    assert isinstance(told, Metrics)
    assert told.metrics[0].tags == (("host", "request.host"), ("port", "destination.port"))


def test_a_non_http_service_is_reported() -> None:
    other = service("db").model_dump(by_alias=True)
    other["spec"]["ports"][0]["protocol"] = "TCP"
    documents = [GlobalService.model_validate(other), telemetry("{metrics: [{}]}", namespace="shop")]
    assert any("isn't HTTP" in finding.message for finding in analyze(documents))


def test_the_istio_provider_accepts_tcp_services_and_overrides() -> None:
    database = service("db").model_dump(by_alias=True)
    database["spec"]["ports"][0]["protocol"] = "TCP"
    override = "{match: {metric: TCP_SENT_BYTES}, tagOverrides: {source_principal: {operation: REMOVE}}}"
    found = telemetry(
        f"{{metrics: [{{providers: [{{name: istio}}], overrides: [{override}]}}]}}", namespace="shop"
    )
    findings = analyze([GlobalService.model_validate(database), found])
    assert not [finding for finding in findings if finding.document == str(found.key)]


def test_conflicting_resources_are_reported() -> None:
    first = telemetry("{tracing: [{providers: [{name: otel}]}]}", "a")
    second = telemetry("{tracing: [{providers: [{name: zipkin}]}]}", "b")
    found = analyze([providers(), service(), first, second])
    about = [one for one in found if one.document == "Telemetry/istio-system/b"]
    assert {one.path for one in about} == {"spec", "spec.tracing[0].providers"}
    again = PROVIDERS.replace("name: all", "name: zz")
    twice = analyze([providers(), providers(again)])
    assert len([one for one in twice if "already defines provider" in one.message]) == 4


@pytest.mark.parametrize(
    ("spec", "path"),
    [
        ("{accessLogging: [{filter: {expression: 'foo > 1'}}]}", "spec.accessLogging[0].filter.expression"),
        ("{accessLogging: [{fliter: {}}]}", "spec.accessLogging[0].fliter"),
        (
            "{tracing: [{customTags: {a: {header: {name: Authorization}}}}]}",
            "spec.tracing[0].customTags.a.header.name",
        ),
        (
            "{tracing: [{customTags: {a: {formatter: {value: '%REQ(a)%'}}}}]}",
            "spec.tracing[0].customTags.a.formatter",
        ),
        ("{tracing: [{providers: [{name: a}, {name: b}]}]}", "spec.tracing[0].providers"),
        ("{metrics: [{reportingInterval: 5s}]}", "spec.metrics[0].reportingInterval"),
    ],
)
def test_findings_within_one_resource_have_a_path(spec: str, path: str) -> None:
    text = "apiVersion: telemetry.istio.io/v1\nkind: Telemetry\nmetadata: {namespace: a, name: b}\nspec: "
    _, findings = load_documents(text + spec)
    assert [finding.path for finding in findings] == [path]
