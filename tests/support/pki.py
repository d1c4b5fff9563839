# SPDX-License-Identifier: Apache-2.0
"""A lab PKI in a directory: one control plane and any number of clusters, each with its own trust domain."""

import json
from collections.abc import Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    load_pem_private_key,
)
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from gtm.identity.ca.authority import DEFAULT_TTL_S, Authority
from gtm.identity.ca.operations import identity_request, init_trust_domain, issue_request
from gtm.identity.mtls.ssl_context import IdentityFiles
from gtm.identity.trust_bundle import Bundle

CONTROL = "control.gtm.internal"
LOOPBACK = ("127.0.0.1",)


def cluster_trust_domain(cluster: str) -> str:
    """The trust domain of a lab's cluster."""
    return f"{cluster}.cluster.gtm.internal"


@dataclass
class LabPki:
    """The CAs and the identities issued so far, stored under `root`.

    An agent's directory is `agents/<cluster>`, which contains `control/`, `cluster/` and `gateway/`.
    """

    root: Path
    control: Authority
    clusters: dict[str, Authority] = field(default_factory=dict)
    ttl_s: float = DEFAULT_TTL_S
    _issued: dict[Path, tuple[Authority, str, str]] = field(default_factory=dict)

    def renew(self, *identities: IdentityFiles) -> None:
        """Issue these identities again, in place."""
        for files in identities:
            self._issue(*self._issued[files.directory], files.directory)

    def add_cluster(self, cluster: str) -> None:
        """Create a cluster's trust domain, its agent's two identities and its gateways' identity."""
        domain = cluster_trust_domain(cluster)
        authority = init_trust_domain(self.root / "authorities" / domain, domain)
        self.clusters[cluster] = authority
        agent = self.agent_folder(cluster)
        self._issue(self.control, "agent", cluster, agent / "control")
        self._issue(authority, "cluster-agent", cluster, agent / "cluster")
        self._issue(authority, "gateway", cluster, agent / "gateway")

    def agent_folder(self, cluster: str) -> Path:
        """Return the directory of an agent's identities."""
        return self.root / "agents" / cluster

    def agent(self, cluster: str) -> IdentityFiles:
        """Return an agent's identity for the control plane (etcd, managers, witness probes)."""
        return IdentityFiles(self.agent_folder(cluster) / "control")

    def cluster_agent(self, cluster: str) -> IdentityFiles:
        """Return an agent's identity for its own gateways."""
        return IdentityFiles(self.agent_folder(cluster) / "cluster")

    def gateway(self, cluster: str) -> IdentityFiles:
        """Return the identity of a cluster's gateways."""
        return IdentityFiles(self.agent_folder(cluster) / "gateway")

    def manager(self, name: str = "m1") -> IdentityFiles:
        """A manager, issued on first use."""
        return self._control("manager", name)

    def dns(self, name: str = "d1") -> IdentityFiles:
        """A DNS node, issued on first use."""
        return self._control("dns", name)

    def operator(self, name: str = "op") -> IdentityFiles:
        """An operator, issued on first use."""
        return self._control("operator", name)

    def etcd_root(self) -> IdentityFiles:
        """The operator who is etcd's user root, issued on first use."""
        return self._control("root", "root")

    def etcd(self, name: str = "e1") -> IdentityFiles:
        """An etcd member, issued on first use."""
        return self._control("etcd", name)

    def bundles(self) -> dict[str, Bundle]:
        """All bundles by trust domain."""
        return {
            authority.trust_domain: authority.bundle()
            for authority in (self.control, *self.clusters.values())
        }

    def _control(self, kind: str, name: str) -> IdentityFiles:
        directory = self.root / "control" / f"{kind}-{name}"
        if not directory.exists():
            self._issue(self.control, kind, name, directory)
        return IdentityFiles(directory)

    def _issue(self, authority: Authority, kind: str, name: str, directory: Path) -> None:
        request = identity_request(
            authority.trust_domain, kind, name, directory, ip_addresses=LOOPBACK, ttl_s=self.ttl_s
        )
        issue_request(authority, request)
        self._issued[directory] = (authority, kind, name)


def make_pki(root: Path, clusters: Sequence[str] = (), *, ttl_s: float = DEFAULT_TTL_S) -> LabPki:
    """Make a control plane's trust domain and one for each cluster under `root`."""
    control = init_trust_domain(root / "authorities" / CONTROL, CONTROL)
    pki = LabPki(root=root, control=control, ttl_s=ttl_s)
    for cluster in clusters:
        pki.add_cluster(cluster)
    return pki


def pass_time(ca_directory: Path) -> None:
    """Make the next step of a root rotation due, as if its waiting time had passed."""
    path = ca_directory / "authority.json"
    state = json.loads(path.read_text())
    state["turn"]["signs_at" if state["turn"].get("retires_at") is None else "retires_at"] = 0.0
    temporary = path.with_suffix(".new")
    temporary.write_text(json.dumps(state))
    temporary.chmod(0o600)
    temporary.replace(path)


BOTH_PURPOSES = (ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH)


@dataclass(frozen=True, kw_only=True)
class Leaf:
    """The fields of a leaf certificate. With `uris` set, the defaults give a valid X509-SVID."""

    uris: tuple[str, ...] = ()
    dns_names: tuple[str, ...] = ()
    common_name: str = ""
    ca: bool = False
    digital_signature: bool = True
    key_encipherment: bool = False
    key_cert_sign: bool = False
    crl_sign: bool = False
    key_usage: bool = True
    key_usage_critical: bool = True
    purposes: tuple[x509.ObjectIdentifier, ...] = BOTH_PURPOSES
    names_critical: bool = True
    starts_s: float = -300
    ends_s: float = 3600


def forge(ca_directory: Path, leaf: Leaf) -> tuple[bytes, bytes]:
    """Return the PEM chain and key of a valid or invalid leaf, signed by this CA's intermediate."""
    issuer_pem = (ca_directory / "intermediate.pem").read_bytes()
    issuer = x509.load_pem_x509_certificate(issuer_pem)
    issuer_key = load_pem_private_key((ca_directory / "intermediate.key").read_bytes(), password=None)
    assert isinstance(issuer_key, ec.EllipticCurvePrivateKey)
    key = ec.generate_private_key(ec.SECP256R1())
    issuer_id = x509.AuthorityKeyIdentifier.from_issuer_public_key(issuer_key.public_key())
    builder = _unsigned(leaf, key).issuer_name(issuer.subject).add_extension(issuer_id, critical=False)
    certificate = builder.sign(issuer_key, hashes.SHA256())
    return (
        certificate.public_bytes(Encoding.PEM) + issuer_pem,
        key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()),
    )


def _unsigned(leaf: Leaf, key: ec.EllipticCurvePrivateKey) -> x509.CertificateBuilder:
    now = datetime.now(UTC)
    attributes = [x509.NameAttribute(NameOID.COMMON_NAME, leaf.common_name)] if leaf.common_name else []
    names = [
        *(x509.UniformResourceIdentifier(uri) for uri in leaf.uris),
        *(x509.DNSName(name) for name in leaf.dns_names),
    ]
    builder = (
        x509.CertificateBuilder()
        .subject_name(x509.Name(attributes))
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now + timedelta(seconds=leaf.starts_s))
        .not_valid_after(now + timedelta(seconds=leaf.ends_s))
        .add_extension(x509.BasicConstraints(ca=leaf.ca, path_length=None), critical=True)
    )
    if leaf.key_usage:
        usage = x509.KeyUsage(
            leaf.digital_signature,
            False,
            leaf.key_encipherment,
            False,
            False,
            leaf.key_cert_sign,
            leaf.crl_sign,
            False,
            False,
        )
        builder = builder.add_extension(usage, critical=leaf.key_usage_critical)
    if leaf.purposes:
        builder = builder.add_extension(x509.ExtendedKeyUsage(leaf.purposes), critical=False)
    if names:
        builder = builder.add_extension(x509.SubjectAlternativeName(names), critical=leaf.names_critical)
    return builder
