# SPDX-License-Identifier: Apache-2.0
"""Identifier types for services, resources and store positions, and their text forms."""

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
"""A time on the fleet's stored clock (`World.clock`), in seconds. Ramps and expiries use this clock."""


class ServiceKey(NamedTuple):
    """A GlobalService's namespace and name; written `namespace/name`."""

    namespace: str
    name: str

    def __str__(self) -> str:
        return f"{self.namespace}/{self.name}"

    @classmethod
    def parse(cls, text: str) -> "ServiceKey":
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
    revision: int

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
    def parse(cls, text: str) -> "Position":
        """Parse `epoch.revision`. Raises ValueError for any other form."""
        epoch, _, revision = text.partition(".")
        return cls(int(epoch), int(revision))


class Side(StrEnum):
    """An inbound gateway listener: `ingress` for other clusters, `public` for external clients."""

    INGRESS = "ingress"
    PUBLIC = "public"
