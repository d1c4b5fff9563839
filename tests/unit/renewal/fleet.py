# SPDX-License-Identifier: Apache-2.0
"""A fleet's Secrets and renewal jobs in virtual time: the sites eu and us, and ap with only an agent."""

from collections.abc import AsyncIterator, Collection, Iterator, Mapping
from contextlib import asynccontextmanager
from datetime import UTC, datetime, timedelta

from cryptography import x509
from cryptography.x509.verification import PolicyBuilder, VerificationError
from cryptography.x509.verification import Store as TrustStore

from gtm.model.errors import GtmError, StoreUnavailable
from gtm.model.ids import DocumentKey
from gtm.renewal.ca_secret import CaSecret
from gtm.renewal.identity_secret import IdentitySecret
from gtm.renewal.job import SecretRenewalSettings, run_renewal
from gtm.store import keys
from gtm.store.memory import MemoryStore
from gtm.store.protocol import Put, Store

START = datetime(2030, 1, 1, tzinfo=UTC)
SITES = ("eu", "us")
CLUSTERS = (*SITES, "ap")
SITE_KINDS = ("manager", "dns", "etcd", "operator", "root")
MANAGER_JOB = SecretRenewalSettings(
    ca_secret_name="gtm-ca", identity_secret_names=SITE_KINDS, manager_secret_name="manager"
)
AGENT_JOB = SecretRenewalSettings(
    ca_secret_name="edge-ca",
    identity_secret_names=("cluster-agent", "gateway"),
    agent_secret_name="agent",
    control_ca_secret_name="edge-control-ca",
)


class Namespace(dict[str, Mapping[str, bytes]]):
    """The Secrets of one cluster, by name."""

    async def read(self, name: str) -> Mapping[str, bytes]:
        if name not in self:
            raise GtmError("not found")
        return self[name]

    async def write(self, name: str, data: Mapping[str, bytes]) -> None:
        self[name] = data


def verify(presented: Mapping[str, bytes], peer: Mapping[str, bytes], now: datetime) -> None:
    """Validate a path as the peer's TLS library would, without gtm's code. Raises VerificationError."""
    leaf, *intermediates = x509.load_pem_x509_certificates(presented["tls.crt"])
    roots = TrustStore(x509.load_pem_x509_certificates(peer["ca.crt"]))
    PolicyBuilder().store(roots).time(now).build_client_verifier().verify(leaf, intermediates)


class Fleet:
    def __init__(self) -> None:
        self.now = START
        self.store = MemoryStore()
        self.secrets = {cluster: Namespace() for cluster in CLUSTERS}
        self.control_ca = CaSecret.create("control.test", START)
        for cluster, secrets in self.secrets.items():
            self.install_control_ca(cluster)
            cluster_ca = CaSecret.create(f"{cluster}.test", START)
            secrets["edge-ca"] = cluster_ca.to_data()
            for kind in AGENT_JOB.identity_secret_names:
                secrets[kind] = IdentitySecret.issue(cluster_ca, kind, cluster, START).to_data()
            for kind in ("agent", *SITE_KINDS) if cluster in SITES else ("agent",):
                addresses = ["192.0.2.1"] if kind == "etcd" else []
                identity = IdentitySecret.issue(self.control_ca, kind, cluster, START, ip_addresses=addresses)
                secrets[kind] = identity.to_data()

    async def declare_clusters(self) -> None:
        resources = [Put(keys.document(DocumentKey("Cluster", "", name)), b"{}") for name in CLUSTERS]
        await self.store.commit([], resources)

    def install_control_ca(self, cluster: str) -> None:
        self.secrets[cluster]["edge-control-ca"] = self.control_ca.without_keys().to_data()
        if cluster in SITES:
            self.secrets[cluster]["gtm-ca"] = self.control_ca.to_data()

    def identity(self, cluster: str, name: str) -> IdentitySecret:
        return IdentitySecret.from_data(self.secrets[cluster][name])

    def control_identities(self) -> Iterator[Mapping[str, bytes]]:
        for secrets in self.secrets.values():
            yield from (secrets[kind] for kind in ("agent", *SITE_KINDS) if kind in secrets)

    @asynccontextmanager
    async def open_store(self, identity: IdentitySecret) -> AsyncIterator[Store]:
        try:
            verify(identity.to_data(), self.secrets["eu"]["etcd"], self.now)
        except VerificationError as error:
            raise StoreUnavailable("etcd rejected the certificate") from error
        yield self.store

    async def run_job(self, cluster: str, settings: SecretRenewalSettings) -> list[str]:
        return await run_renewal(settings, self.secrets[cluster], self.open_store, self.now)

    async def advance(self, step: timedelta, offline: Collection[str] = ()) -> list[str]:
        """Let time pass, run each online cluster's jobs once, and return their errors."""
        self.now += step
        errors = []
        for cluster in CLUSTERS:
            if cluster in offline:
                continue
            if cluster in SITES:
                errors += await self.run_job(cluster, MANAGER_JOB)
            errors += await self.run_job(cluster, AGENT_JOB)
        return errors

    def verify_all(self) -> None:
        """Every identity is valid now, for a peer with any of the bundles that are in use."""
        identities = list(self.control_identities())
        for peer in {identity["ca.crt"]: identity for identity in identities}.values():
            for identity in identities:
                verify(identity, peer, self.now)
        for secrets in self.secrets.values():
            verify(secrets["gateway"], secrets["cluster-agent"], self.now)
            verify(secrets["cluster-agent"], secrets["gateway"], self.now)
