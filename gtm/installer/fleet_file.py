# SPDX-License-Identifier: Apache-2.0
"""The fleet file, which lists the clusters of an installation. Loading it contacts no cluster."""

from collections import Counter
from functools import cached_property
from pathlib import Path
from typing import Any, ClassVar, Self

from pydantic import Field, ValidationInfo, field_validator, model_validator

from gtm import __version__
from gtm.identity.ca_file import read_ca_file
from gtm.model.document_base import CoordinatesPart, Label
from gtm.model.syntax.target_address import canonical_host_name, canonical_ip_or_host_name
from gtm.runtime.bundled import IMAGE_PREFIX
from gtm.settings.address import DialAddress
from gtm.settings.base import SettingsPart
from gtm.settings.load import load_settings

HelmValues = dict[str, Any]
_MAX_SITE_NAME = 32


class Images(SettingsPart):
    """gtm's images, by default in the release's registry. The images of etcd and Envoy are Helm values."""

    manager: str = Field(default=f"{IMAGE_PREFIX}gtm-manager", min_length=1)
    """Repository of the manager's image, without a tag."""
    agent: str = Field(default=f"{IMAGE_PREFIX}gtm-cluster-agent", min_length=1)
    """Repository of the agent's image, without a tag."""
    tag: str = Field(default=__version__, min_length=1)
    """Tag of both images. The default is the version of the `gtm` program."""


class ChartValues(SettingsPart):
    """Helm values, which override the values that the installer computes."""

    manager: HelmValues = Field(default_factory=dict)
    """Values of the chart `gtm-manager`."""
    agent: HelmValues = Field(default_factory=dict)
    """Values of the chart `gtm-cluster-agent`."""


class ExistingEtcd(SettingsPart):
    """A dedicated etcd cluster that you run. The installer creates its users and enables authentication."""

    endpoints: tuple[DialAddress, ...] = Field(min_length=1)
    """`host:port` of every member. Each must accept client certificates from the control plane's CA."""
    ca: Path | None = None
    """The PEM file of the members' CA, relative to the fleet file. The default is the control plane's CA."""

    @field_validator("ca")
    @classmethod
    def _resolve_ca(cls, path: Path | None, info: ValidationInfo) -> Path | None:
        resolved = _resolve_path(path, info)
        if resolved:
            read_ca_file(resolved)
        return resolved

    @cached_property
    def ca_pem(self) -> str:
        return read_ca_file(self.ca).decode() if self.ca else ""


class FleetCluster(SettingsPart):
    """One Kubernetes cluster of the fleet."""

    is_tie_breaker: ClassVar[bool] = False

    name: Label
    """The cluster's name in gtm."""
    region: str = Field(min_length=1)
    """The cluster's region."""
    context: str | None = Field(default=None, min_length=1)
    """The kubeconfig context. If `kubeconfig` is set, the default is that file's current context."""
    kubeconfig: Path | None = None
    """The kubeconfig file, relative to the fleet file. The default is the file that kubectl uses."""
    coordinates: CoordinatesPart | None = None
    """Geographic position. Without it, distance is based on the region only."""
    control_plane: bool = True
    """Whether the cluster runs managers and DNS nodes. Every cluster runs an agent and gateways."""
    etcd_member: bool = True
    """Whether a control plane cluster runs an etcd member. It has no effect with an existing etcd."""
    cluster_dns: bool | None = None
    """Overrides the fleet's `cluster_dns`."""
    namespace_labels: dict[str, str] = Field(default_factory=dict)
    """Labels to add to the fleet's namespace in this cluster."""
    values: ChartValues = Field(default_factory=ChartValues)
    """Helm values for this cluster, which override the fleet's."""

    @field_validator("kubeconfig")
    @classmethod
    def _resolve_kubeconfig(cls, path: Path | None, info: ValidationInfo) -> Path | None:
        return _resolve_path(path, info)

    @model_validator(mode="after")
    def _check(self) -> Self:
        if not self.context and not self.kubeconfig:
            raise ValueError("context: is required (`kubectl config get-contexts` lists the contexts)")
        if self.name == "control":
            raise ValueError("name: `control` names the control plane's trust domain (choose another name)")
        return self


class _TieBreakerCluster(FleetCluster):
    """It has the managers' Helm release, with a witness in place of the managers, and no agent."""

    is_tie_breaker: ClassVar[bool] = True


class TieBreaker(SettingsPart):
    """A site with only an etcd member and a witness. Set `context` for a cluster, or `address` for a VM."""

    name: Label
    """The site's name in gtm."""
    region: str = Field(min_length=1)
    """The site's region. To survive the loss of a region, it must differ from the clusters' regions."""
    address: str | None = None
    """The VM's IP address or host name. The clusters must reach its TCP ports 2379, 2380 and 8080."""
    context: str | None = Field(default=None, min_length=1)
    """The kubeconfig context of a cluster that is not in `clusters`."""
    kubeconfig: Path | None = None
    """The kubeconfig file, relative to the fleet file."""
    values: ChartValues = Field(default_factory=ChartValues)
    """Helm values for this site. The chart's `manager.settings` configure the witness, also on a VM."""

    @field_validator("kubeconfig")
    @classmethod
    def _resolve_kubeconfig(cls, path: Path | None, info: ValidationInfo) -> Path | None:
        return _resolve_path(path, info)

    @field_validator("address")
    @classmethod
    def _normalize_address(cls, address: str | None) -> str | None:
        return None if address is None else canonical_ip_or_host_name(address)

    @model_validator(mode="after")
    def _check(self) -> Self:
        if bool(self.address) == bool(self.context or self.kubeconfig):
            raise ValueError("needs either `address` for a VM, or `context` for a Kubernetes cluster")
        if self.name == "control" or len(self.name) > _MAX_SITE_NAME:
            raise ValueError(f"name: must not be `control`, or longer than {_MAX_SITE_NAME} characters")
        if self.values.agent:
            raise ValueError("values.agent: a tie-breaker runs no agent")
        return self


class FleetFile(SettingsPart):
    """The clusters of a fleet, and the software that they run."""

    domain: str
    """The fleet's domain. The trust domains are `control.<domain>` and `<cluster>.<domain>`."""
    zone: str | None = None
    """The DNS zone that you delegate to gtm. The default is `domain`."""
    namespace: Label = "gtm"
    """The Kubernetes namespace in every cluster."""
    images: Images = Field(default_factory=Images)
    """The images of gtm."""
    etcd: ExistingEtcd | None = None
    """An existing etcd. By default, each control plane cluster runs one member."""
    sidecars: bool = False
    """Whether labelled pods get a sidecar. The installer creates a CA for each cluster with gateways."""
    cluster_dns: bool = False
    """Whether the installer changes each cluster's DNS to resolve `.global` and `clusterset.local` names."""
    values: ChartValues = Field(default_factory=ChartValues)
    """Helm values for all clusters."""
    clusters: tuple[FleetCluster, ...] = Field(min_length=1)
    """The clusters, in the order in which they are upgraded."""
    tie_breaker: TieBreaker | None = None
    """A third site that makes failover between two sites automatic. It serves no traffic."""

    @property
    def kubernetes_clusters(self) -> tuple[FleetCluster, ...]:
        """`clusters`, followed by the tie-breaker's cluster if it has one."""
        if self.tie_breaker is None or self.tie_breaker.address:
            return self.clusters
        return (*self.clusters, _TieBreakerCluster(**self.tie_breaker.model_dump(exclude={"address"})))

    @property
    def zone_origin(self) -> str:
        return self.zone or self.domain

    @property
    def control_trust_domain(self) -> str:
        return f"control.{self.domain}"

    @property
    def control_plane_clusters(self) -> tuple[FleetCluster, ...]:
        return tuple(cluster for cluster in self.clusters if cluster.control_plane)

    @property
    def etcd_clusters(self) -> tuple[FleetCluster, ...]:
        """The clusters that run an etcd member."""
        if self.etcd:
            return ()
        return tuple(site for site in self.kubernetes_clusters if site.control_plane and site.etcd_member)

    def trust_domain(self, cluster_name: str) -> str:
        return f"{cluster_name}.{self.domain}"

    def sidecar_trust_domain(self, cluster_name: str) -> str:
        return f"sidecars.{self.trust_domain(cluster_name)}"

    def changes_cluster_dns(self, spec: FleetCluster) -> bool:
        is_enabled = self.cluster_dns if spec.cluster_dns is None else spec.cluster_dns
        return is_enabled and not spec.is_tie_breaker

    @field_validator("domain", "zone")
    @classmethod
    def _normalize_domain(cls, name: str | None) -> str | None:
        return None if name is None else canonical_host_name(name, "a domain name, such as gtm.example.com")

    @model_validator(mode="after")
    def _check(self) -> Self:
        for name, count in Counter(cluster.name for cluster in self.clusters).items():
            if count > 1:
                raise ValueError(f"clusters: {count} clusters are named {name} (give each its own name)")
        if not self.control_plane_clusters:
            raise ValueError("clusters: no cluster runs the managers (set `control_plane: true` for one)")
        if self.tie_breaker and self.etcd:
            raise ValueError("tie_breaker: cannot join an existing etcd (remove `tie_breaker` or `etcd`)")
        if self.tie_breaker and any(cluster.name == self.tie_breaker.name for cluster in self.clusters):
            raise ValueError(f"tie_breaker: a cluster is named {self.tie_breaker.name} (choose another name)")
        if not self.etcd and not any(cluster.etcd_member for cluster in self.control_plane_clusters):
            raise ValueError(
                "clusters: no cluster runs etcd (set `etcd_member: true` for one, or set `etcd.endpoints`)"
            )
        return self


def _resolve_path(path: Path | None, info: ValidationInfo) -> Path | None:
    directory = (info.context or {}).get("folder") or Path()
    return directory / path.expanduser() if path else None


def load_fleet_file(path: Path) -> FleetFile:
    """Read a fleet file. Raises ConfigError with every error and its line."""
    return load_settings(FleetFile, path, {})
