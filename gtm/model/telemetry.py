# SPDX-License-Identifier: Apache-2.0
"""The intermediate representation of access logs, metrics and tracing for each service.

gtm.policy.translate.telemetry builds it from resources, and gtm.xds.resources.telemetry.access_logs_metrics
renders it for Envoy.
"""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from enum import StrEnum
from typing import Literal

from gtm.model.ids import HeaderName

LABELS = ("service", "side", "source_cluster", "cluster", "reason", "response_class")
"""Labels of the gateways' request metrics."""
ISTIO_LABELS = (
    "reporter",
    "source_workload",
    "source_workload_namespace",
    "source_cluster",
    "destination_workload",
    "destination_workload_namespace",
    "destination_service",
    "destination_service_name",
    "destination_service_namespace",
    "destination_version",
    "destination_cluster",
    "request_protocol",
    "response_code",
    "response_flags",
    "grpc_response_status",
    "connection_security_policy",
)
"""Labels of the Istio standard metrics that gateways can export."""
ISTIO_COUNTER_LABELS = (
    "source_principal",
    "source_canonical_service",
    "source_canonical_revision",
    "destination_canonical_service",
    "destination_canonical_revision",
)
"""The counters' additional labels. On the histogram, each caller would cost a series for every bucket."""

Reporter = Literal["source", "destination"]

FieldNameAndFormat = tuple[str, str]
"""The name and format string of a field of a JSON log line."""
LabelAndExpression = tuple[str, str]
"""A metric label and the expression for its value."""
FilePathOrLogName = str
"""The path of a file, or the name of a log at a collector."""
CelExpression = str
"""An expression in the Common Expression Language."""


class WorkloadMode(StrEnum):
    """Istio's workload mode: CLIENT is the egress and public listeners, SERVER is the ingress listener."""

    CLIENT = "CLIENT"
    SERVER = "SERVER"


@dataclass(frozen=True, slots=True, kw_only=True, order=True)
class Collector:
    """A host name or IP address, and its port."""

    host: str
    port: int


@dataclass(frozen=True, slots=True, kw_only=True, order=True)
class Format:
    """A log format: `text` or JSON `labels`. The default is gtm's fields as JSON, or text if `plain`."""

    text: str = ""
    labels: tuple[FieldNameAndFormat, ...] = ()
    """The (name, format string) of each field of a JSON log line."""
    plain: bool = False
    """Whether gtm's default fields are written as text instead of JSON."""
    omit_empty: bool = False


@dataclass(frozen=True, slots=True, kw_only=True, order=True)
class Log:
    """An access log. The `repr` of a record is hashed into its Envoy name, so field names must not change."""

    provider: str
    target: FilePathOrLogName
    """The path of a file, or the log name at the collector."""
    collector: Collector | None = None
    form: Format = Format()
    """The log format."""
    when: CelExpression = ""
    """A CEL expression that selects the requests to log. Empty means all."""


@dataclass(frozen=True, slots=True, kw_only=True, order=True)
class Metric:
    """A metric, by its Istio name. `tags` maps overridden labels to expressions; '' removes the label."""

    name: str
    tags: tuple[LabelAndExpression, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True, order=True)
class Metrics:
    """An ordered set of request metrics."""

    metrics: tuple[Metric, ...]


@dataclass(frozen=True, slots=True, kw_only=True, order=True)
class IstioMetrics:
    """Metrics with Istio's names and labels, from the viewpoint of one `reporter`."""

    reporter: Reporter
    metrics: tuple[Metric, ...]


LogOrMetrics = Log | Metrics | IstioMetrics


@dataclass(frozen=True, slots=True, kw_only=True)
class Tracer:
    """The collector to which all gateways send spans, using `protocol`."""

    provider: str
    protocol: str
    collector: Collector
    path: str = ""
    timeout_s: float = 1.0
    headers: tuple[tuple[HeaderName, str], ...] = ()
    max_tag_length: int = 256
    use_64bit_trace_ids: bool = False
    sample_by_request_id: bool = True
    """Whether all gateways make the same sampling decision for a request ID."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SpanTag:
    """A tag added to each span.

    `value_source` is literal, environment or header, and defines what `literal_or_source_name` means.
    """

    name: str
    value_source: str
    literal_or_source_name: str
    default: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class Sampling:
    """The percentage of requests without a sampling decision that are traced, and their span tags."""

    percent: float = 0.0
    tags: tuple[SpanTag, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class ServiceListenerTelemetry:
    """Telemetry of one service in one workload mode."""

    declared_logs_and_metrics: frozenset[LogOrMetrics] = frozenset()
    """The enabled and the disabled records, so that toggling one changes no listener."""
    enabled_logs_and_metrics: frozenset[LogOrMetrics] = frozenset()
    sampling: Sampling = Sampling()
    connection_metrics: tuple[IstioMetrics, ...] = ()
    """The metrics of TCP and TLS ports."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ServiceTelemetry:
    """Telemetry of one service in both workload modes."""

    client: ServiceListenerTelemetry = ServiceListenerTelemetry()
    server: ServiceListenerTelemetry = ServiceListenerTelemetry()

    def of(self, mode: WorkloadMode) -> ServiceListenerTelemetry:
        return self.client if mode is WorkloadMode.CLIENT else self.server


@dataclass(frozen=True, slots=True, kw_only=True)
class FleetTelemetry:
    """Telemetry for all listeners.

    `unrouted_requests` covers requests without a service. Tracing needs `tracer`.
    """

    services: tuple[ServiceTelemetry, ...] = ()
    unrouted_requests: ServiceTelemetry = ServiceTelemetry()
    tracer: Tracer | None = None

    def logs_and_metrics(self, mode: WorkloadMode) -> frozenset[LogOrMetrics]:
        """Return all records that any service may enable in one workload mode."""
        return frozenset().union(
            *(
                service.of(mode).declared_logs_and_metrics
                for service in (*self.services, self.unrouted_requests)
            )
        )

    def collectors(self) -> Iterator[Collector]:
        """Yield the distinct log collectors, sorted."""
        logs_and_metrics = {record for mode in WorkloadMode for record in self.logs_and_metrics(mode)}
        yield from sorted(_collectors(logs_and_metrics))


def _collectors(logs_and_metrics: Iterable[LogOrMetrics]) -> set[Collector]:
    return {
        record.collector
        for record in logs_and_metrics
        if isinstance(record, Log) and record.collector is not None
    }
