# SPDX-License-Identifier: Apache-2.0
"""Aggregates worker counters into Prometheus metrics that stay monotonic across worker restarts.

Workers count in memory and report their counters with each liveness check.
"""

from collections.abc import Hashable, Iterator, Mapping

from prometheus_client import CollectorRegistry, Counter, Gauge

from gtm.dns.ipc.messages import WorkerStatus
from gtm.dns.protocol.message import Rcode
from gtm.dns.rdata.parser import type_name
from gtm.runtime.telemetry.streams import count_lines_dropped_by_child


class WorkerCounters:
    """Metrics summed over the workers of one pool."""

    def __init__(self, registry: CollectorRegistry) -> None:
        self._last_status: dict[int, WorkerStatus] = {}
        self._queries = Counter(
            "gtm_dns_queries",
            "Queries answered, by type, response code, decision, selected cluster and reason.",
            ["type", "rcode", "decision", "cluster", "reason"],
            registry=registry,
        )
        self._dropped = Counter("gtm_dns_dropped", "Datagrams dropped without a response.", registry=registry)
        self._limited = Counter(
            "gtm_dns_rate_limited",
            "Responses dropped (drop) or truncated (slip) by rate limiting.",
            ["kind", "verdict"],
            registry=registry,
        )
        self._connections = Gauge("gtm_dns_tcp_connections", "Open TCP connections.", registry=registry)
        self._accepted = Counter("gtm_dns_tcp_accepted", "TCP connections accepted.", registry=registry)
        self._closed_connections = Counter(
            "gtm_dns_tcp_ended", "TCP connections closed by the server.", ["reason"], registry=registry
        )
        self._signing = SigningCounters(registry)

    def add(self, worker_index: int, status: WorkerStatus) -> None:
        """Add the increase since the worker's last status. A new process starts from zero."""
        previous = self._last_status.get(worker_index)
        if status == previous:
            return
        if previous is None or previous.pid != status.pid:
            previous = WorkerStatus(status.protocol, status.pid, (), "", 0)
        self._last_status[worker_index] = status
        self._dropped.inc(status.dropped - previous.dropped)
        count_lines_dropped_by_child(status.dropped_log_lines - previous.dropped_log_lines)
        self._accepted.inc(status.accepted - previous.accepted)
        self._signing.add(previous, status)
        self._signing.workers_missing_keys.set(
            sum(bool(worker.signing_fault) for worker in self._last_status.values())
        )
        self._connections.set(sum(worker.connections for worker in self._last_status.values()))
        for (qtype, rcode, decision, label), increase in _increases(
            _query_counts(previous), _query_counts(status)
        ):
            qtype_name = type_name(qtype) if qtype else "other"
            cluster, _, reason = label.partition(" ")
            self._queries.labels(qtype_name, Rcode(rcode).name, decision, cluster, reason).inc(increase)
        for labels, increase in _increases(_rate_limited_counts(previous), _rate_limited_counts(status)):
            self._limited.labels(*labels).inc(increase)
        for reason, increase in _increases(dict(previous.ended), dict(status.ended)):
            self._closed_connections.labels(reason).inc(increase)


class SigningCounters:
    """DNSSEC signing metrics summed over all workers."""

    def __init__(self, registry: CollectorRegistry) -> None:
        self._signatures = Counter(
            "gtm_dns_signatures",
            "DNSSEC signatures in responses: newly created (made) or cached (used).",
            ["source"],
            registry=registry,
        )
        self._signing_seconds = Counter(
            "gtm_dns_signing_seconds", "Time spent on signatures.", registry=registry
        )
        self._limited_denials = Counter(
            "gtm_dns_denials_limited",
            "Queries for nonexistent names rejected by the signing rate limit.",
            registry=registry,
        )
        self.workers_missing_keys = Gauge(
            "gtm_dns_signing_faults", "Workers that lack a private key of a signed zone.", registry=registry
        )

    def add(self, previous: WorkerStatus, status: WorkerStatus) -> None:
        for source, previous_count, count in zip(
            ("made", "used"), previous.signatures, status.signatures, strict=True
        ):
            self._signatures.labels(source).inc(count - previous_count)
        self._signing_seconds.inc(status.signing_s - previous.signing_s)
        self._limited_denials.inc(status.unsigned - previous.unsigned)


def _increases[CounterLabels: Hashable](
    previous_counts: Mapping[CounterLabels, int], current_counts: Mapping[CounterLabels, int]
) -> Iterator[tuple[CounterLabels, int]]:
    """Yield each counter that increased, with its increase."""
    for key, count in current_counts.items():
        increase = count - previous_counts.get(key, 0)
        if increase > 0:
            yield key, increase


def _query_counts(status: WorkerStatus) -> dict[tuple[int, int, str, str], int]:
    return {
        (qtype, rcode, decision, cluster): count for qtype, rcode, decision, cluster, count in status.counts
    }


def _rate_limited_counts(status: WorkerStatus) -> dict[tuple[str, str], int]:
    return {(kind, action): count for kind, action, count in status.limited}
