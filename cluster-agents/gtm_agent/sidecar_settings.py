# SPDX-License-Identifier: Apache-2.0
"""Defines the `sidecars` section of `agent.yaml`."""

from typing import Annotated, Self

from pydantic import Field, model_validator

from gtm.model.document_base import Label
from gtm.model.syntax.quantity import Duration
from gtm.settings.address import ListenAddress
from gtm.settings.base import SettingsPart
from gtm.settings.sections import FilePath


class WorkloadTokenSettings(SettingsPart):
    """A workload outside Kubernetes, and the token that its sidecars present."""

    namespace: Label
    """Namespace in the workload's SPIFFE ID."""
    service_account: Label
    """Service account in the workload's SPIFFE ID."""
    token_sha256: Annotated[str, Field(pattern=r"^[0-9a-f]{64}$")]
    """SHA-256 of the token, in hexadecimal. Use a token with at least 128 random bits."""


class SidecarSettings(SettingsPart):
    """Serves configuration and certificates to sidecars. See docs/guides/sidecars.md."""

    listen: ListenAddress
    """Address of the xDS listener for sidecars. It uses TLS, and every sidecar must present a token."""
    ca: FilePath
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

    @model_validator(mode="after")
    def _unique(self) -> Self:
        if len({workload.token_sha256 for workload in self.workloads}) < len(self.workloads):
            raise ValueError("workloads: a token is listed twice; give each workload its own token")
        return self
