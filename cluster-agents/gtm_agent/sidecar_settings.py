# SPDX-License-Identifier: Apache-2.0
"""Defines the `sidecars` section of `agent.yaml`."""

from typing import Annotated, Self

from pydantic import Field, model_validator

from gtm.model.document_base import Label
from gtm.model.syntax.quantity import Duration
from gtm.monitor.checks.settings import Network
from gtm.settings.address import ListenAddress
from gtm.settings.base import SettingsPart
from gtm.settings.sections import SettingsRelativePath


class WorkloadTokenSettings(SettingsPart):
    """A workload outside Kubernetes, and the token that its sidecars present."""

    namespace: Label
    """Namespace in the workload's SPIFFE ID."""
    service_account: Label
    """Service account in the workload's SPIFFE ID."""
    token_sha256: Annotated[str, Field(pattern=r"^[0-9a-f]{64}$")]
    """SHA-256 of the token, in hexadecimal. Use a token with at least 128 random bits."""


class InjectionSettings(SettingsPart):
    """The admission webhook that adds the sidecar to pods. The chart's `injection` values set it."""

    listen: ListenAddress
    """Address of the webhook's HTTPS listener."""
    webhook_configuration: str
    """Name of the MutatingWebhookConfiguration in which the agent publishes its CA bundle."""
    agent_address: Annotated[str, Field(pattern=r"^[a-z0-9.-]+:[0-9]+$")]
    """`host:port` at which pods reach `sidecars.listen`. The webhook's certificate names this host."""
    namespace: Label
    """gtm's own namespace, whose pods never get a sidecar."""
    init_image: str
    """The agent's image, for the init container."""
    envoy_image: str
    """The sidecar's image. It must contain `envoy` and `bash`."""
    resources: dict[str, dict[str, str | int | float]] = Field(default_factory=dict)
    """Requests and limits of both containers, in pod spec format."""
    service_networks: tuple[Network, ...] = ()
    """The cluster's Service CIDRs. If set, connections to other addresses bypass the sidecar."""


class SidecarSettings(SettingsPart):
    """Serves configuration and certificates to sidecars. See docs/gateways/sidecars.md."""

    listen: ListenAddress
    """Address of the xDS listener for sidecars. It uses TLS, and every sidecar must present a token."""
    ca: SettingsRelativePath
    """Directory of the CA that signs the sidecars' certificates: from `gtm ca init`, or a mounted Secret with
    `tls.crt`, `tls.key` and `ca.crt`. Its root must differ from those of the agent's own identities.
    """
    certificate_ttl: Annotated[Duration, Field(ge=2, le=7 * 86400)] = 86400.0
    """Lifetime of a sidecar's certificate. The agent renews it after half of this time, so sidecars keep
    working for at least that long without the agent.
    """
    workloads: tuple[WorkloadTokenSettings, ...] = ()
    """Workloads with static tokens. With a Kubernetes source, the agent also accepts service account tokens
    for the audience `gtm-sidecar`.
    """
    rewrite_host: bool = False
    """Whether servers see `NAME.NAMESPACE.global` as the Host of an intercepted call, instead of the Host
    that the caller sent. A Service's annotation `gtm.internal/rewrite-host` overrides it.
    """
    injection: InjectionSettings | None = None
    """Adds the sidecar to labelled pods. It needs a Kubernetes source, and is disabled by default."""

    @model_validator(mode="after")
    def _unique(self) -> Self:
        if len({workload.token_sha256 for workload in self.workloads}) < len(self.workloads):
            raise ValueError("workloads: a token is listed twice; give each workload its own token")
        return self
