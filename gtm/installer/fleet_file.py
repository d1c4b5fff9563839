# SPDX-License-Identifier: Apache-2.0
"""The fleet file, which lists the clusters of an installation. Loading it contacts no cluster."""

from collections import Counter
from functools import cached_property
from pathlib import Path
from typing import Any, Self

from pydantic import Field, ValidationInfo, field_validator, model_validator

from gtm import __version__
from gtm.federation.ca_file import read_ca_file
from gtm.model.document_base import CoordinatesPart, Label
from gtm.model.syntax.target_address import canonical_host_name
from gtm.settings.address import DialAddress
from gtm.settings.base import SettingsPart
from gtm.settings.load import load_settings

HelmValues = dict[str, Any]


class Images(SettingsPart):
    """The images of gtm. The images of etcd and Envoy are Helm values."""

    manager: str = Field(default="gtm-manager", min_length=1)
    """Repository of the manager's image, without a tag."""
    agent: str = Field(default="gtm-cluster-agent", min_length=1)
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
    values: ChartValues = Field(default_factory=ChartValues)
    """Helm values for all clusters."""
    clusters: tuple[FleetCluster, ...] = Field(min_length=1)
    """The clusters, in the order in which they are upgraded."""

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
        return tuple(cluster for cluster in self.control_plane_clusters if cluster.etcd_member)

    def trust_domain(self, cluster_name: str) -> str:
        return f"{cluster_name}.{self.domain}"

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
        if not self.etcd and not self.etcd_clusters:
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
