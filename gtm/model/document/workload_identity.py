# SPDX-License-Identifier: Apache-2.0
"""The `WorkloadIdentity` resource: mutual TLS between workloads and their cluster's gateways."""

import re
from typing import Literal

from pydantic import Field, field_validator
lazy from cryptography import x509

from gtm.model.document_base import ClusterWideBase, Label, Part, ValidTrustDomainName
from gtm.model.ids import PemText


class MeshPart(Part):
    """The CA of an existing mesh. Its workloads count as workloads of the cluster whose gateway they call."""

    trust_domain: ValidTrustDomainName
    """Trust domain in the mesh's certificates. In policies, it names the workloads of `clusters`."""
    trust_bundle: PemText = Field(max_length=65536)
    """The mesh's root certificates, in PEM format."""
    clusters: tuple[Label, ...] = ()
    """Clusters whose gateways trust this CA. The default is all clusters."""

    @field_validator("trust_bundle")
    @classmethod
    def _only_certificates(cls, text: str) -> str:
        if set(re.findall(r"-----BEGIN ([A-Z0-9 ]+)-----", text)) - {"CERTIFICATE"}:
            raise ValueError("must hold only certificates; remove the key or other PEM block")
        try:
            x509.load_pem_x509_certificates(text.encode())
        except ValueError, x509.InvalidVersion:
            raise ValueError("is not a list of PEM certificates") from None
        return text

    def covers(self, cluster: str) -> bool:
        """Return whether a cluster's gateways trust this CA."""
        return not self.clusters or cluster in self.clusters


class WorkloadIdentitySpec(Part):
    """The CAs that issue workload certificates, and whether gateways check local callers."""

    enforce: bool = False
    """Apply policies on the caller's identity, and PeerAuthentication STRICT, to each cluster's own callers.
    While this is off, such policies raise an alert."""
    meshes: tuple[MeshPart, ...] = Field(default=(), max_length=100)
    """Further CAs. Gateways always trust the CA of their own cluster."""


class WorkloadIdentity(ClusterWideBase):
    """Makes gateways accept mutual TLS from workloads, and carry the caller's identity to other clusters."""

    kind: Literal["WorkloadIdentity"] = "WorkloadIdentity"
    spec: WorkloadIdentitySpec = WorkloadIdentitySpec()
