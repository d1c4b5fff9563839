# SPDX-License-Identifier: Apache-2.0
"""Finds `Telemetry` and `TelemetryProviders` settings that gateways ignore or treat differently. Pure."""

from collections.abc import Iterator, Sequence

from gtm.model.document import GlobalService, Telemetry, TelemetryProviders
from gtm.model.document.istio.telemetry import ProviderRefPart
from gtm.model.telemetry import ISTIO_COUNTER_LABELS, ISTIO_LABELS, LABELS
from gtm.policy.finding import Finding, Severity, finding_on
from gtm.policy.translate.authorization import by_target
from gtm.policy.translate.telemetry import (
    METRICS,
    TCP_METRICS,
    Providers,
    read_providers,
    scope_level,
    telemetry_levels,
    tracer_of,
    tracing_parts,
)
from gtm.settings.validation_errors import suggest_name


def check_telemetry(
    services: Sequence[GlobalService],
    documents: Sequence[Telemetry],
    provider_documents: Sequence[TelemetryProviders],
) -> Iterator[Finding]:
    """Report unsupported settings and unknown names. `documents` must be sorted oldest first."""
    providers = read_providers(provider_documents)
    metric_settings = [metrics for document in documents for metrics in document.spec.metrics]
    metric_providers = {ref.name for metrics in metric_settings for ref in metrics.providers}
    uses_istio = providers.istio_metrics_provider_names & {
        *metric_providers,
        *providers.default_metrics_providers,
    }
    labels = (*LABELS, *ISTIO_LABELS, *ISTIO_COUNTER_LABELS) if uses_istio else LABELS
    metric_names = (*METRICS, *TCP_METRICS) if uses_istio else METRICS
    yield from _check_duplicate_providers(provider_documents)
    yield from _check_overridden(documents, services)
    for document, matched in by_target(documents).subjects_by_item(services):
        if scope_level(document) and not matched:
            hint = "select one by its labels or name"
            yield finding_on(Severity.WARNING, document, "spec", "matches no GlobalService", hint)
        if scope_level(document):
            for service in matched:
                if not service.has_requests and not (uses_istio and document.spec.metrics):
                    message = f"{service.service} isn't HTTP, so Telemetry doesn't apply to its connections"
                    hint = "use the metrics provider istio"
                    yield finding_on(Severity.WARNING, document, "spec", message, hint)
        yield from _check_providers(document, providers)
        yield from _check_metrics(document, metric_names, labels)
    yield from _check_tracing(documents, providers)


def _check_duplicate_providers(
    provider_documents: Sequence[TelemetryProviders],
) -> Iterator[Finding]:
    owners: dict[str, TelemetryProviders] = {}
    for document in provider_documents:
        for index, provider in enumerate(document.spec.extension_providers):
            owner = owners.setdefault(provider.name, document)
            if owner is not document:
                message = f"is ignored, because {owner.key} already defines provider {provider.name}"
                yield finding_on(
                    Severity.WARNING,
                    document,
                    f"spec.extensionProviders[{index}].name",
                    message,
                    "rename the provider",
                )


def _check_overridden(documents: Sequence[Telemetry], services: Sequence[GlobalService]) -> Iterator[Finding]:
    """Report resources that an older one at the same level overrides for some service."""
    overridden: dict[str, tuple[Telemetry, Telemetry]] = {}
    telemetry_index = by_target(documents)
    for service in (None, *services):
        candidates = documents if service is None else telemetry_index.of(service)
        for winner, losers in telemetry_levels(candidates, service):
            overridden |= {str(loser.key): (loser, winner) for loser in losers}
    for loser, first in overridden.values():
        message = f"the older {first.key} has the same scope, so it wins where both apply"
        yield finding_on(Severity.WARNING, loser, "spec", message, "merge them")


def _check_providers(document: Telemetry, providers: Providers) -> Iterator[Finding]:
    spec = document.spec
    references = [
        *(("accessLogging", index, entry.providers) for index, entry in enumerate(spec.access_logging)),
        *(("tracing", index, entry.providers) for index, entry in enumerate(spec.tracing)),
        *(("metrics", index, entry.providers) for index, entry in enumerate(spec.metrics)),
    ]
    accepted = {
        "accessLogging": (providers.log_by_provider.keys(), "doesn't accept access logs"),
        "tracing": (providers.tracer_by_provider.keys(), "doesn't accept spans"),
        "metrics": (
            providers.prometheus_provider_names | providers.istio_metrics_provider_names,
            "doesn't accept metrics",
        ),
    }
    for field, index, refs in references:
        names, mismatch = accepted[field]
        for position, ref in enumerate(refs):
            if ref.name not in names:
                path = f"spec.{field}[{index}].providers[{position}].name"
                hint = suggest_name(ref.name, sorted(names))
                yield finding_on(
                    Severity.WARNING, document, path, _provider_message(ref, providers, mismatch), hint
                )


def _provider_message(ref: ProviderRefPart, providers: Providers, mismatch_message: str) -> str:
    if ref.name in providers.all_provider_names:
        return f"{ref.name} {mismatch_message}, so nothing is sent to it"
    return f"no TelemetryProviders defines provider {ref.name}, so nothing is sent to it"


def _check_metrics(
    document: Telemetry, known_metrics: Sequence[str], known_labels: Sequence[str]
) -> Iterator[Finding]:
    for index, metrics in enumerate(document.spec.metrics):
        for position, override in enumerate(metrics.overrides):
            path = f"spec.metrics[{index}].overrides[{position}]"
            match = override.match
            if match.custom_metric or match.metric not in {"ALL_METRICS", *known_metrics}:
                name = match.custom_metric or match.metric
                hint = f"known: {', '.join(known_metrics)}"
                yield finding_on(
                    Severity.WARNING, document, f"{path}.match", f"gateways have no metric {name}", hint
                )
            for label, change in override.tag_overrides.items():
                if change.operation == "REMOVE" and label not in known_labels:
                    message = f"no metric has a label {label}"
                    yield finding_on(
                        Severity.WARNING,
                        document,
                        f"{path}.tagOverrides.{label}",
                        message,
                        suggest_name(label, known_labels),
                    )


def _check_tracing(documents: Sequence[Telemetry], providers: Providers) -> Iterator[Finding]:
    tracer = tracer_of(documents, providers)
    for document, index, tracing in tracing_parts(documents):
        path = f"spec.tracing[{index}]"
        if tracer is None:
            message = "no provider accepts spans, so nothing is traced"
            yield finding_on(
                Severity.WARNING,
                document,
                path,
                message,
                "name a provider, or set a tracing default in TelemetryProviders",
            )
        for ref in tracing.providers:
            if (
                tracer is not None
                and ref.name in providers.tracer_by_provider
                and ref.name != tracer.provider
            ):
                message = f"a gateway sends spans to only one provider, which is {tracer.provider}"
                yield finding_on(
                    Severity.WARNING,
                    document,
                    f"{path}.providers",
                    message,
                    "configure that collector to forward them",
                )
        if tracing.use_request_id_for_trace_sampling is not None and scope_level(document):
            message = "applies to all services, so it is ignored except in a mesh-wide Telemetry"
            hint = "move it to namespace istio-system"
            yield finding_on(
                Severity.WARNING, document, f"{path}.useRequestIdForTraceSampling", message, hint
            )
