# SPDX-License-Identifier: Apache-2.0
"""Exported and imported services of the Multicluster Services API (KEP-1645).

gtm.policy.multicluster.service_export merges exports into imports.
"""

import msgspec

from gtm.model.ids import PortNumber, Rfc3339Time

HostnameAndAddress = tuple[str, str]
"""An endpoint's host name and IP address."""
PortName = str
"""The name of a Service port."""
ExportingClusterName = str
"""The name of a cluster that exports the service."""
DedicatedPortOrZero = int
"""A dedicated gateway port, or 0 for routing by host."""


class ExportedPort(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A port of a Service."""

    port: int
    """Port number."""
    name: str = ""
    """Port name, which may be empty."""
    transport: str = "TCP"
    """`TCP` or `UDP`."""
    app_protocol: str = ""
    """Application protocol, if the Service declares one."""
    target: PortNumber = 0
    """Port on the endpoints, or 0 if it is the same or unknown."""


class Export(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A service as one cluster exports it. The last three fields are copied from the Service, and the
    consumer of the import interprets them."""

    since: Rfc3339Time = ""
    """Creation time of the export, in Kubernetes format. The older export wins a conflict."""
    ports: tuple[ExportedPort, ...] = ()
    headless: bool = False
    """Whether the Service has no cluster IP."""
    affinity_s: int = 0
    """Session affinity timeout in seconds, or 0 for no affinity."""
    labels: dict[str, str] = {}
    """Labels that the ServiceExport passes to the import."""
    annotations: dict[str, str] = {}
    """Annotations that the ServiceExport passes to the import."""
    ip_families: tuple[str, ...] = ()
    """`IPv4`, `IPv6` or both."""
    internal_traffic_policy: str = ""
    """`Cluster` or `Local`."""
    traffic_distribution: str = ""
    """For example `PreferClose`. Empty if unset."""


class ImportedPort(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A port of the imported service. `at` is its dedicated gateway port, 0 if the egress listener routes it
    by host, or None if gateways do not serve it."""

    port: int
    name: str = ""
    transport: str = "TCP"
    app_protocol: str = ""
    at: DedicatedPortOrZero | None = None
    """The dedicated gateway port, 0 for routing by host, or None if gateways do not serve the port."""


class ExportConflict(msgspec.Struct, frozen=True):
    """A property on which exports disagree. `reason` is from KEP-1645, and `message` names the clusters."""

    reason: str
    message: str


class DirectEndpoints(msgspec.Struct, frozen=True, kw_only=True):
    """One cluster's endpoints that clients reach without a gateway, as sorted (name, address) pairs. `ports`
    maps port names to numbers."""

    ports: dict[PortName, PortNumber]
    endpoints: tuple[HostnameAndAddress, ...]


class GatewayAddressesOnPort(msgspec.Struct, frozen=True, kw_only=True):
    """Gateway addresses that accept callers on one port."""

    port: int
    addresses: tuple[str, ...]


class ImportedService(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A service as every cluster imports it.

    `clusters` are the exporters, sorted. `direct` has endpoints by cluster, for headless services only.
    `public` has the exporters' public gateway addresses, for clusters without their own gateway.
    `ip_families` are those of a headless service's endpoints, the oldest export's first.
    """

    clusters: tuple[str, ...]
    ports: tuple[ImportedPort, ...]
    headless: bool = False
    affinity_s: int = 0
    labels: dict[str, str] = {}
    annotations: dict[str, str] = {}
    ip_families: tuple[str, ...] = ()
    internal_traffic_policy: str = ""
    traffic_distribution: str = ""
    conflicts: tuple[ExportConflict, ...] = ()
    direct: dict[ExportingClusterName, DirectEndpoints] = {}
    public: dict[ExportingClusterName, tuple[GatewayAddressesOnPort, ...]] = {}
