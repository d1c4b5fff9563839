# SPDX-License-Identifier: Apache-2.0
"""Identifier types and their text forms, and plain aliases that state what a field holds."""

from enum import StrEnum
from typing import NamedTuple

ClusterName = str
"""The name of a cluster in the fleet."""
WitnessName = str
"""The name of a witness. An agent's witness has its cluster's name."""
GatewayName = str
"""The name of a gateway within its cluster."""
ServiceName = str
"""The text form of a `ServiceKey`: `namespace/name`."""
SourceName = str
"""The text form of a traffic source: `clients:<locality>` or `cluster:<name>`."""
SubsetName = str
"""The name of a subset of a service's endpoints."""
TrustDomainName = str
"""The name of a SPIFFE trust domain."""
StoreKey = str
"""A key in the store, relative to the fleet's prefix."""
UnixTime = float
"""A wall-clock time, in seconds since the Unix epoch."""
PlanTime = float
"""A time on the fleet's stopwatch (`World.clock`), in seconds. `World.calendar` converts it to a date."""
SideName = str
"""The value of a `Side`: `ingress` or `public`."""
LocalityName = str
"""The name of a client locality in the client map."""
DocumentName = str
"""The text form of a `DocumentKey`: `Kind/namespace/name` or `Kind/name`."""
OverrideId = str
"""The ID of an override."""
DrillId = str
"""The ID of one run of a drill."""
RuleId = str
"""The ID of an analysis rule or a doctor rule."""
UserName = str
"""The name of the person or program that made a change."""
StoreRevision = int
"""A revision of the store, as etcd counts them."""
PositionText = str
"""The text form of a `Position`: `epoch.revision`."""
UnixTimeWholeSeconds = int
"""A wall-clock time, in whole seconds since the Unix epoch."""
MonotonicTime = float
"""A time on the machine's monotonic clock (`time.monotonic` or `loop.time`), in seconds."""
Rfc3339Time = str
"""A wall-clock time as text, such as `2026-01-31T12:00:00Z`."""
Percent = float
"""A part of a whole, where 100 is all of it."""
WholePercent = int
"""A percentage without decimals."""
FractionOfOne = float
"""A part of a whole, where 1 is all of it."""
RequestsPerSecond = float
"""A request rate."""
EndpointCount = int
"""A number of endpoints."""
RequestCount = int
"""A number of requests."""
OneBasedIndex = int
"""A position in a sequence, counted from 1."""
ZeroBasedIndex = int
"""A position in a sequence, counted from 0."""
PortNumber = int
"""A TCP or UDP port."""
IpAddressText = str
"""An IPv4 or IPv6 address, without a port."""
HostOrIp = str
"""A host name or an IP address, without a port."""
HostPortText = str
"""A network address, as `host:port`."""
HttpStatus = int
"""An HTTP status code."""
HttpPath = str
"""The path of an HTTP request."""
GrpcServiceName = str
"""The service name in a gRPC health check request."""
HeaderName = str
"""The name of an HTTP header."""
DnsName = str
"""A domain name in text form."""
RecordTypeCode = int
"""The number of a DNS record type, such as 1 for A."""
EnvoyClusterName = str
"""The name of an Envoy cluster, as opposed to a cluster in the fleet."""
SpiffeIdText = str
"""A SPIFFE ID, as `spiffe://<trust domain>/<path>`."""
PemText = str
"""Certificates or a signing request in PEM format."""
FilePath = str
"""The path of a file."""
DirectoryPath = str
"""The path of a directory."""
Digest = str
"""A hash that identifies some content."""
Sentence = str
"""Text for people to read."""
ErrorText = str
"""Text for people that says why something failed or was rejected."""
FailedSafetyCheck = str
"""The message of a safety check that failed."""
AuditSequenceNumber = int
"""The number of a record in the audit log."""
AuthMethodName = str
"""How a caller authenticated, such as `certificate`, `token` or `oidc`."""
ProcessInstanceId = str
"""Identifies one run of a process. It changes when the process restarts."""
ProbeRound = int
"""The number of a round of probes, as one witness counts them."""
CountPerLatencyBucket = int
"""The number of requests in one bucket of `gtm.model.signals.LATENCY_BOUNDS_MS`."""
Cidr = str
"""An IP network, such as `10.0.0.0/8`."""
SpiffeBundleJson = str
"""A trust bundle in the SPIFFE bundle format."""
BundleUrlOrOrigin = str
"""The URL from which a trust bundle was fetched, or a fixed text for any other origin."""


class ServiceKey(NamedTuple):
    """A GlobalService's namespace and name; written `namespace/name`."""

    namespace: str
    name: str

    def __str__(self) -> str:
        return f"{self.namespace}/{self.name}"

    @classmethod
    def parse(cls, text: str) -> ServiceKey:
        """Parse `namespace/name`. Raises ValueError for any other form."""
        namespace, slash, name = text.partition("/")
        if not (namespace and slash and name) or "/" in name:
            raise ValueError(f"{text!r} is not of the form namespace/name")
        return cls(namespace, name)


class DocumentKey(NamedTuple):
    """Kind, namespace and name of a resource. The namespace is empty for cluster-scoped kinds."""

    kind: str
    namespace: str
    name: str

    def __str__(self) -> str:
        return f"{self.kind}/{self.namespace}/{self.name}" if self.namespace else f"{self.kind}/{self.name}"


_EPOCH_BITS = 28
"""In a serial, consecutive epochs are 2 to this power apart."""


class Position(NamedTuple):
    """A point in the store's history. Compares by epoch number first, then by revision."""

    epoch: int
    revision: StoreRevision

    @property
    def serial(self) -> int:
        """The position as a 32-bit serial (RFC 1982) that also increases across epochs."""
        return ((self.epoch << _EPOCH_BITS) + self.revision) & 0xFFFFFFFF

    @property
    def next_epoch(self) -> int:
        """A later epoch number whose serials are all higher than this position's."""
        return self.epoch + 1 + (self.revision >> _EPOCH_BITS)

    def __str__(self) -> str:
        return f"{self.epoch}.{self.revision}"

    @classmethod
    def parse(cls, text: str) -> Position:
        """Parse `epoch.revision`. Raises ValueError for any other form."""
        epoch, _, revision = text.partition(".")
        return cls(int(epoch), int(revision))


class Side(StrEnum):
    """An inbound gateway listener: `ingress` for other clusters, `public` for external clients."""

    INGRESS = "ingress"
    PUBLIC = "public"
