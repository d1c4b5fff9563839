# SPDX-License-Identifier: Apache-2.0
"""Translates Istio `Telemetry` resources into each service's access logs, traces and metrics. Pure.

Settings are inherited field by field: mesh-wide resources (namespace `istio-system`), then the service's
namespace, then resources that select the service. The most specific level wins, and within a level the oldest
resource. gtm.xds.resources.telemetry.access_logs_metrics builds the Envoy configuration.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import lru_cache

from gtm.model.document import GlobalService
from gtm.model.document.istio.destination_rule import ROOT_NAMESPACE
from gtm.model.document.istio.telemetry import (
    AccessLoggingPart,
    CustomTagPart,
    LogFormatPart,
    MetricOverridePart,
    Mode,
    ProviderPart,
    ProviderRefPart,
    Telemetry,
    TelemetryProviders,
    TracingPart,
)
from gtm.model.syntax import cel
from gtm.model.telemetry import (
    Collector,
    FleetTelemetry,
    Format,
    IstioMetrics,
    Log,
    LogOrMetrics,
    Metric,
    Metrics,
    Reporter,
    Sampling,
    ServiceListenerTelemetry,
    ServiceTelemetry,
    SpanTag,
    Tracer,
    WorkloadMode,
)
from gtm.policy.translate.authorization import selects_service

_STDOUT = "/dev/stdout"
BUILT_IN: Mapping[str, Log] = {
    "envoy": Log(provider="stdout-json", target=_STDOUT),
    "stdout-json": Log(provider="stdout-json", target=_STDOUT),
    "stdout-text": Log(provider="stdout-text", target=_STDOUT, form=Format(plain=True)),
}
"""The access log providers that need no `TelemetryProviders` resource."""
METRICS = ("REQUEST_COUNT", "REQUEST_DURATION", "REQUEST_SIZE", "RESPONSE_SIZE")
"""The metrics that gateways export, by their Istio names."""
TCP_METRICS = ("TCP_OPENED_CONNECTIONS", "TCP_CLOSED_CONNECTIONS", "TCP_SENT_BYTES", "TCP_RECEIVED_BYTES")
"""The metrics that only the `istio` provider exports."""
_PROMETHEUS, _ISTIO = "prometheus", "istio"
_ISTIO_METRICS = METRICS[:2]
_REPORTERS: Mapping[WorkloadMode, Mapping[Reporter, WorkloadMode]] = {
    WorkloadMode.CLIENT: {"source": WorkloadMode.CLIENT, "destination": WorkloadMode.SERVER},
    WorkloadMode.SERVER: {"destination": WorkloadMode.SERVER},
}
"""The reporters of each listener, with the mode whose overrides apply to them. A request to a local endpoint
passes only a CLIENT listener, which therefore reports both ends."""
_DEFAULT_SAMPLING_PERCENT = 1.0
"""The default trace sampling percentage, as in Istio."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Providers:
    log_by_provider: Mapping[str, Log]
    tracer_by_provider: Mapping[str, Tracer]
    prometheus_provider_names: frozenset[str]
    all_provider_names: frozenset[str]
    default_log_providers: tuple[str, ...] = ("stdout-json",)
    default_tracing_providers: tuple[str, ...] = ()
    default_metrics_providers: tuple[str, ...] = (_PROMETHEUS,)
    istio_metrics_provider_names: frozenset[str] = frozenset()
    """The built-in provider of Istio's standard metrics, unless a resource defines one of that name."""


def read_providers(documents: Iterable[TelemetryProviders]) -> Providers:
    """Collect all providers. The first definition of a name wins, and so does the first default."""
    documents = list(documents)
    providers: dict[str, ProviderPart] = {}
    for document in documents:
        for provider in document.spec.extension_providers:
            providers.setdefault(provider.name, provider)
    defaults = [document.spec.default_providers for document in documents]

    def first_default(field: str, fallback: tuple[str, ...]) -> tuple[str, ...]:
        return next((names for default in defaults if (names := getattr(default, field))), fallback)

    return Providers(
        log_by_provider={
            **BUILT_IN,
            **{name: log for name, provider in providers.items() if (log := _access_log(provider))},
        },
        tracer_by_provider={
            name: tracer for name, provider in providers.items() if (tracer := _tracer(provider))
        },
        prometheus_provider_names=frozenset(
            {_PROMETHEUS, *(name for name, provider in providers.items() if provider.prometheus)}
        ),
        all_provider_names=frozenset({*BUILT_IN, _PROMETHEUS, _ISTIO, *providers}),
        default_log_providers=first_default("access_logging", ("stdout-json",)),
        default_tracing_providers=first_default("tracing", ()),
        default_metrics_providers=first_default("metrics", (_PROMETHEUS,)),
        istio_metrics_provider_names=frozenset({_ISTIO} - providers.keys()),
    )


def _access_log(provider: ProviderPart) -> Log | None:
    if (file := provider.envoy_file_access_log) is not None:
        log_format = replace(_log_format(file.log_format), omit_empty=file.omit_empty_values)
        return Log(provider=provider.name, target=file.path, form=log_format)
    if (otel := provider.envoy_otel_als) is not None:
        collector = Collector(host=_host(otel.service), port=otel.port)
        return Log(
            provider=provider.name,
            target=otel.log_name,
            collector=collector,
            form=_log_format(otel.log_format),
        )
    return None


def _log_format(log_format: LogFormatPart | None) -> Format:
    if log_format:
        return Format(text=log_format.text or "", labels=tuple(sorted(log_format.labels.items())))
    return Format()


def _host(collector_service: str) -> str:
    return collector_service.rpartition("/")[2]


def _tracer(provider: ProviderPart) -> Tracer | None:
    if (otel := provider.opentelemetry) is not None:
        collector = Collector(host=_host(otel.service), port=otel.port)
        tracer = Tracer(
            provider=provider.name,
            protocol="otlp-grpc",
            collector=collector,
            max_tag_length=otel.max_tag_length or 256,
        )
        if otel.http is None:
            return tracer
        return replace(
            tracer,
            protocol="otlp-http",
            path=otel.http.path,
            timeout_s=otel.http.timeout or 1.0,
            headers=tuple((header.name, header.value) for header in otel.http.headers),
        )
    if (zipkin := provider.zipkin) is not None:
        return Tracer(
            provider=provider.name,
            protocol="zipkin",
            collector=Collector(host=_host(zipkin.service), port=zipkin.port),
            path=zipkin.path,
            max_tag_length=zipkin.max_tag_length or 256,
            use_64bit_trace_ids=zipkin.enable64bit_trace_id,
        )
    return None


def telemetry_levels(
    documents: Sequence[Telemetry], service: GlobalService | None
) -> list[tuple[Telemetry, list[Telemetry]]]:
    """Return the effective resource at each level, widest first, with the resources that it overrides.

    `service` is None for requests that match no service. `documents` must be sorted oldest first.
    """
    by_level: dict[int, list[Telemetry]] = {}
    for document in documents:
        level = scope_level(document)
        if level == 0 or (service is not None and selects_service(service, document)):
            by_level.setdefault(level, []).append(document)
    return [(winner, overridden) for _, (winner, *overridden) in sorted(by_level.items())]


def scope_level(document: Telemetry) -> int:
    """Return a resource's level: 0 mesh, 1 mesh with selector, 2 namespace, 3 namespace with selector."""
    spec = document.spec
    selects = bool(spec.target_refs or spec.target_ref or (spec.selector and spec.selector.match_labels))
    return (0 if document.metadata.namespace == ROOT_NAMESPACE else 2) + selects


_NO_TELEMETRY = ServiceTelemetry()


def telemetry_of(
    documents: Sequence[Telemetry], providers: Providers, service: GlobalService | None
) -> ServiceTelemetry:
    """Return the effective telemetry settings of a service. `documents` must be sorted oldest first."""
    effective = [document for document, _ in telemetry_levels(documents, service)]
    if not effective:
        return _NO_TELEMETRY
    return _intern(
        ServiceTelemetry(
            **{mode.value.lower(): _settings_for(effective, providers, mode) for mode in WorkloadMode}
        )
    )


@lru_cache(maxsize=1 << 8)
def _intern(telemetry: ServiceTelemetry) -> ServiceTelemetry:
    """Intern the settings, so that equal settings share one object."""
    return telemetry


def _settings_for(
    documents_widest_first: Sequence[Telemetry], providers: Providers, listener_mode: WorkloadMode
) -> ServiceListenerTelemetry:
    configured = set[LogOrMetrics]()
    active = set[LogOrMetrics]()
    for log, is_enabled in _logs(documents_widest_first, providers, listener_mode):
        configured.add(log)
        if is_enabled:
            active.add(log)
    metrics = _metrics(documents_widest_first, providers, listener_mode, providers.prometheus_provider_names)
    if metrics is not None:
        configured.add(Metrics(metrics=metrics))
        if metrics:
            active.add(Metrics(metrics=metrics))
    configured.discard(Metrics(metrics=()))
    connection_metrics, istio = [], providers.istio_metrics_provider_names
    for reporter, mode in _REPORTERS[listener_mode].items():
        if tcp := _metrics(documents_widest_first, providers, mode, istio, TCP_METRICS):
            connection_metrics.append(IstioMetrics(reporter=reporter, metrics=tcp))
        if standard := _metrics(documents_widest_first, providers, mode, istio, _ISTIO_METRICS):
            record = IstioMetrics(reporter=reporter, metrics=standard)
            configured.add(record)
            active.add(record)
    return ServiceListenerTelemetry(
        declared_logs_and_metrics=frozenset(configured),
        enabled_logs_and_metrics=frozenset(active),
        sampling=_sampling(documents_widest_first, providers, listener_mode),
        connection_metrics=tuple(connection_metrics),
    )


def _applies_to(mode: Mode, listener_mode: WorkloadMode) -> bool:
    return mode in {"CLIENT_AND_SERVER", listener_mode.value}


def _provider_names(refs: Iterable[ProviderRefPart]) -> tuple[str, ...]:
    return tuple(ref.name for ref in refs)


def _logs(
    documents_widest_first: Sequence[Telemetry], providers: Providers, listener_mode: WorkloadMode
) -> Iterator[tuple[Log, bool]]:
    """Yield (log, enabled). The most specific provider list, filter and `disabled` setting win."""
    names = providers.default_log_providers
    entry_by_provider: dict[str, AccessLoggingPart] = {}
    for document in documents_widest_first:
        listed = [entry for entry in document.spec.access_logging if entry.providers]
        names = (
            tuple(dict.fromkeys(name for entry in listed for name in _provider_names(entry.providers)))
            or names
        )
        for entry in document.spec.access_logging:
            if _applies_to(entry.match.mode, listener_mode):
                entry_by_provider |= dict.fromkeys(_provider_names(entry.providers) or names, entry)
    for name in names:
        if name in entry_by_provider and name in providers.log_by_provider:
            log_filter = entry_by_provider[name].filter
            log = replace(providers.log_by_provider[name], when=log_filter.expression if log_filter else "")
            yield log, not entry_by_provider[name].disabled


def _sampling(
    documents_widest_first: Sequence[Telemetry], providers: Providers, listener_mode: WorkloadMode
) -> Sampling:
    entries = [
        entry
        for document in documents_widest_first
        for entry in document.spec.tracing
        if _applies_to(entry.match.mode, listener_mode)
    ]
    if not entries or not (providers.default_tracing_providers or any(entry.providers for entry in entries)):
        return Sampling()
    percent = _DEFAULT_SAMPLING_PERCENT
    disabled = False
    tags: dict[str, CustomTagPart] = {}
    for entry in entries:
        if entry.random_sampling_percentage is not None:
            percent = entry.random_sampling_percentage
        if entry.disable_span_reporting is not None:
            disabled = entry.disable_span_reporting
        tags = entry.custom_tags or tags
    return Sampling(
        percent=0.0 if disabled else percent,
        tags=tuple(_span_tag(name, tag) for name, tag in sorted(tags.items())),
    )


def _span_tag(name: str, tag: CustomTagPart) -> SpanTag:
    if tag.literal is not None:
        return SpanTag(name=name, value_source="literal", literal_or_source_name=tag.literal.value)
    if tag.environment is not None:
        return SpanTag(
            name=name,
            value_source="environment",
            literal_or_source_name=tag.environment.name,
            default=tag.environment.default_value,
        )
    assert tag.header is not None  # Validation ensures that exactly one of the three is set.
    return SpanTag(
        name=name,
        value_source="header",
        literal_or_source_name=tag.header.name,
        default=tag.header.default_value,
    )


def _metrics(
    documents_widest_first: Sequence[Telemetry],
    providers: Providers,
    listener_mode: WorkloadMode,
    provider_name_filter: frozenset[str],
    metric_names: Sequence[str] = METRICS,
) -> tuple[Metric, ...] | None:
    """Return the enabled metrics, or None if no resource configures one of `provider_name_filter`."""
    selected_providers = providers.default_metrics_providers
    overrides: list[MetricOverridePart] = []
    is_configured = False
    for entry in (entry for document in documents_widest_first for entry in document.spec.metrics):
        selected_providers = _provider_names(entry.providers) or selected_providers
        is_configured = True
        overrides += [
            override for override in entry.overrides if _applies_to(override.match.mode, listener_mode)
        ]
    if not is_configured or not provider_name_filter.intersection(selected_providers):
        return None
    return tuple(metric for name in metric_names if (metric := _metric(name, overrides)) is not None)


def _metric(name: str, overrides: Sequence[MetricOverridePart]) -> Metric | None:
    disabled = False
    tags: dict[str, str] = {}
    for override in overrides:
        if override.match.metric not in {name, "ALL_METRICS"} or override.match.custom_metric:
            continue
        if override.disabled is not None:
            disabled = override.disabled
        tags |= {
            label: cel.strip_string_conversion(change.value or "")
            for label, change in override.tag_overrides.items()
        }
    return None if disabled else Metric(name=name, tags=tuple(sorted(tags.items())))


def tracing_parts(documents: Sequence[Telemetry]) -> Iterator[tuple[Telemetry, int, TracingPart]]:
    """Yield each tracing entry with its resource and index, widest level first, then oldest first."""
    for document in sorted(documents, key=scope_level):
        for index, entry in enumerate(document.spec.tracing):
            yield document, index, entry


def tracer_of(documents: Sequence[Telemetry], providers: Providers) -> Tracer | None:
    """Return the listeners' single tracer: the first one named, else the default. None turns tracing off."""
    entries = [(document, entry) for document, _, entry in tracing_parts(documents)]
    explicit = [name for _, entry in entries for name in _provider_names(entry.providers)]
    candidates = [*explicit, *(providers.default_tracing_providers if entries else ())]
    tracer = next(
        (providers.tracer_by_provider[name] for name in candidates if name in providers.tracer_by_provider),
        None,
    )
    if tracer is None:
        return None
    choices = [
        entry.use_request_id_for_trace_sampling
        for document, entry in entries
        if scope_level(document) == 0 and entry.use_request_id_for_trace_sampling is not None
    ]
    return replace(tracer, sample_by_request_id=choices[-1] if choices else True)


def fleet_telemetry(
    documents: Sequence[Telemetry], providers: Providers, services: Iterable[ServiceTelemetry]
) -> FleetTelemetry:
    """Return the combined telemetry settings that listeners need for all services."""
    return FleetTelemetry(
        services=tuple(dict.fromkeys(services)),
        unrouted_requests=telemetry_of(documents, providers, None),
        tracer=tracer_of(documents, providers),
    )
