# SPDX-License-Identifier: Apache-2.0
"""Creates, imports or reuses a fleet's CAs, and issues the identities that are missing or due."""

from collections.abc import Sequence
from contextlib import suppress
from datetime import UTC, datetime
from functools import partial
from pathlib import Path

from gtm.identity.ca.key_store import CaKeyStore
from gtm.identity.envoy_support import envoy_problem
from gtm.identity.svid import load_pem_chain
from gtm.installer.addresses import FleetAddresses
from gtm.installer.certificates.desired import (
    CaWithRotationState,
    FleetSecrets,
    SecretData,
    check_ca,
    desired_secrets,
    stored_ca,
)
from gtm.installer.certificates.inventory import (
    CONTROL,
    ClusterSecretRef,
    ManagedTrustDomain,
    issued_gateway_secrets,
    managed_trust_domains,
    operator_supplied_secrets,
)
from gtm.installer.certificates.secret_store import SecretStore
from gtm.installer.cluster import ClusterClient
from gtm.installer.fleet_file import FleetFile
from gtm.model.errors import ConfigError, WireError
from gtm.renewal.ca_secret import CaSecret


async def check_identities(
    fleet: FleetFile, clusters: Sequence[ClusterClient], *, ca_import_dir: Path | None
) -> None:
    """Raise ConfigError if `ensure_identities` would fail or a required Secret is missing. Writes nothing."""
    domains = _reachable_domains(fleet, clusters, {})
    names = {cluster.name for cluster in clusters}
    required = [secret for secret in operator_supplied_secrets(fleet) if secret.cluster in names]
    managed = [secret for domain in domains for secret in domain.secrets]
    stored = await SecretStore(clusters, required + managed).read()
    if missing := [secret for secret in required if secret not in stored]:
        fix = "with this identity.provider, create it first (see docs/operations/certificates.md)"
        raise ConfigError([f"{secret} is missing; {fix}" for secret in missing])
    plan_secrets(fleet, domains, stored, ca_import_dir=ca_import_dir)
    await check_gateway_secrets(fleet, clusters)


async def check_gateway_secrets(fleet: FleetFile, clusters: Sequence[ClusterClient]) -> None:
    """Raise ConfigError if cert-manager has issued an identity that Envoy cannot use."""
    problems = []
    for secret, data in (await SecretStore(clusters, list(issued_gateway_secrets(fleet))).read()).items():
        with suppress(KeyError, WireError):  # The agent reports files that are missing or unreadable.
            chain, bundle = load_pem_chain(data["tls.crt"]), load_pem_chain(data["ca.crt"])
            if problem := envoy_problem(chain, bundle, "tls.crt", "ca.crt"):
                problems.append(f"{secret}: {problem}")
    if problems:
        raise ConfigError(problems)


async def ensure_identities(
    fleet: FleetFile,
    clusters: Sequence[ClusterClient],
    addresses: FleetAddresses,
    *,
    ca_import_dir: Path | None,
) -> None:
    """Write all CA and identity Secrets. Raises ConfigError or CommandFailed."""
    domains = _reachable_domains(fleet, clusters, addresses)
    store = SecretStore(clusters, [secret for domain in domains for secret in domain.secrets])
    await store.update(partial(plan_secrets, fleet, domains, ca_import_dir=ca_import_dir))


def _reachable_domains(
    fleet: FleetFile, clusters: Sequence[ClusterClient], addresses: FleetAddresses
) -> list[ManagedTrustDomain]:
    """The CA of a cluster that is down must not count as missing."""
    names = {cluster.name for cluster in clusters}
    domains = managed_trust_domains(fleet, addresses)
    return [domain for domain in domains if any(secret.cluster in names for secret in domain.ca_secrets)]


def plan_secrets(
    fleet: FleetFile,
    domains: Sequence[ManagedTrustDomain],
    stored_secrets: FleetSecrets,
    *,
    ca_import_dir: Path | None = None,
) -> dict[ClusterSecretRef, SecretData]:
    """Return all Secrets. A stored CA overrides `ca_import_dir`, because it may have been rotated."""
    if ca_import_dir and not ca_import_dir.is_dir():
        raise ConfigError([f"--import-keys: {ca_import_dir} is not a directory"])
    now = datetime.now(UTC)
    desired: dict[ClusterSecretRef, SecretData] = {}
    for domain in domains:
        versioned_ca = stored_ca(domain, stored_secrets) or _import_ca(domain, ca_import_dir)
        if versioned_ca is None:
            _check_unused(fleet, domain, stored_secrets)
            versioned_ca = CaWithRotationState(CaSecret.create(domain.name, now))
        desired |= desired_secrets(domain, versioned_ca, stored_secrets, now)
    return desired


def _import_ca(domain: ManagedTrustDomain, ca_import_dir: Path | None) -> CaWithRotationState | None:
    if ca_import_dir is None or not (ca_import_dir / domain.cluster_or_control).is_dir():
        return None
    key_store = CaKeyStore.open(ca_import_dir / domain.cluster_or_control)
    if len(key_store.bundle.x509_authorities) > 1:
        raise ConfigError([f"{key_store.directory}: a root rotation is in progress; let it finish first"])
    ca = CaSecret((key_store.root.certificate,), key_store.root.key)
    try:
        check_ca(domain, ca)
    except WireError as error:
        raise ConfigError([f"{key_store.directory}: {error}"]) from error
    return CaWithRotationState(ca)


def _check_unused(fleet: FleetFile, domain: ManagedTrustDomain, stored_secrets: FleetSecrets) -> None:
    """Raise ConfigError if existing processes would not trust a new CA."""
    fix = f"pass --import-keys DIR, where DIR/{domain.cluster_or_control} is that CA's directory"
    for secret in domain.secrets:
        if secret in stored_secrets:
            cause = f"{secret} exists, but no cluster has the key of the CA of {domain.name}"
            raise ConfigError([f"{cause}; {fix} (for install.sh, DIR is its GTM_WORK)"])
    if fleet.etcd and domain.cluster_or_control == CONTROL:
        cause = f"etcd: an existing etcd must already trust the CA of {domain.name}"
        raise ConfigError([f"{cause}; {fix} (see docs/operations/etcd.md)"])
