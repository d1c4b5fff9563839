# SPDX-License-Identifier: Apache-2.0
"""Replaces a fleet's root CAs in three stages. The CA Secrets record the stage, so a rotation can resume."""

from collections.abc import Callable, Mapping, Sequence
from datetime import UTC, datetime
from functools import partial
from typing import Protocol

from gtm.installer.certificates.desired import (
    CaVersion,
    CaWithRotationState,
    FleetSecrets,
    RootRotationStage,
    SecretData,
    desired_secrets,
    stored_ca,
)
from gtm.installer.certificates.inventory import CONTROL, ClusterSecretRef, ManagedTrustDomain
from gtm.installer.cluster import Progress
from gtm.installer.polling import wait_until_clear
from gtm.model.errors import ConfigError
from gtm.renewal.ca_secret import CaSecret, RotationStage

_STAGE_TITLES = {
    RootRotationStage.TRUST_NEW_ROOT: "stage 1 of 3: trust the new roots",
    RootRotationStage.SIGN_WITH_NEW_ROOT: "stage 2 of 3: issue all certificates from the new roots",
    RootRotationStage.REMOVE_OLD_ROOT: "stage 3 of 3: remove the old roots",
}
_FIX = "The rotation can stay at this stage. Fix the cause, and run the command again to continue."


class FleetSecretStore(Protocol):
    """The Secrets of all clusters."""

    async def read(self) -> FleetSecrets:
        """Return the Secrets that exist."""

    async def update(self, compute_secrets: Callable[[FleetSecrets], FleetSecrets]) -> None:
        """Write the Secrets that `compute_secrets` derives from the stored Secrets."""


class CertificateConsumers(Protocol):
    """The processes that use the certificates."""

    async def find_outdated(self, expected_ca_by_secret: Mapping[ClusterSecretRef, CaSecret]) -> str:
        """Describe a process without its CA's bundle or a certificate from its first root, or return ''."""

    async def try_on_etcd(self, next_ca: CaSecret) -> None:
        """Raise InstallError if the processes could not reach an existing etcd with `next_ca`."""

    async def restart_etcd(self, ca: CaSecret) -> None:
        """Restart the etcd members that started with another bundle, one at a time."""


def describe_roots(domains: Sequence[ManagedTrustDomain], stored_secrets: FleetSecrets) -> list[str]:
    """Return one line for each trust domain. Raises ConfigError if a CA cannot be rotated."""
    lines = []
    for domain in domains:
        versioned_ca = _require_ca(domain, stored_secrets)
        stage = _STAGE_TITLES.get(versioned_ca.version.stage, "no rotation in progress")
        lines.append(
            f"{domain.name}: the signing root expires on {versioned_ca.ca.not_after:%Y-%m-%d}; {stage}"
        )
    return lines


def next_stage(domains: Sequence[ManagedTrustDomain], stored_secrets: FleetSecrets) -> RootRotationStage:
    """Return the first stage that has not begun. Raises ConfigError if a CA cannot be rotated."""
    versions = [_require_ca(domain, stored_secrets).version for domain in domains]
    if all(version.stage is RootRotationStage.COMPLETE for version in versions):
        return RootRotationStage.TRUST_NEW_ROOT
    return RootRotationStage(min(max(versions).stage + 1, RootRotationStage.REMOVE_OLD_ROOT))


async def rotate_roots(
    domains: Sequence[ManagedTrustDomain],
    secrets: FleetSecretStore,
    consumers: CertificateConsumers,
    progress: Progress,
    timeout_s: float,
    last_stage: RootRotationStage = RootRotationStage.REMOVE_OLD_ROOT,
) -> None:
    """Continue the rotation in progress, or start a rotation. Raises ConfigError or InstallError."""
    stored = await secrets.read()
    versions = [_require_ca(domain, stored).version for domain in domains]
    rotation = max(versions).last_fleet_rotation_number
    if all(version.stage is RootRotationStage.COMPLETE for version in versions):
        rotation += 1
    for stage, title in _STAGE_TITLES.items():
        version = CaVersion(rotation, stage)
        if stage > last_stage:
            progress(f"Stopped before {title}. Run the command again to continue.")
            return
        if version >= min(versions):
            progress(title.capitalize())
            await _run_stage(domains, version, secrets, consumers, progress, timeout_s)
    await secrets.update(
        partial(_secrets_at_version, domains, CaVersion(rotation, RootRotationStage.COMPLETE))
    )
    progress("The rotation is complete.")


async def _run_stage(
    domains: Sequence[ManagedTrustDomain],
    target_version: CaVersion,
    secrets: FleetSecretStore,
    consumers: CertificateConsumers,
    progress: Progress,
    timeout_s: float,
) -> None:
    if next_ca := _next_control_ca(domains, target_version, await secrets.read()):
        await consumers.try_on_etcd(next_ca)
    write_secrets = partial(secrets.update, partial(_secrets_at_version, domains, target_version))
    await write_secrets()
    stored = await secrets.read()
    cas = {domain.cluster_or_control: _require_ca(domain, stored).ca for domain in domains}
    ca_by_secret = {
        secret: cas[domain.cluster_or_control] for domain in domains for secret in domain.mounted_secrets
    }

    async def find_obstacle() -> str:
        # A renewal job that read the CA before this stage can write the previous bundle back.
        await write_secrets()
        return await consumers.find_outdated(ca_by_secret)

    await wait_until_clear(find_obstacle, timeout_s, progress, _FIX)
    if CONTROL in cas:
        await consumers.restart_etcd(cas[CONTROL])
        await wait_until_clear(find_obstacle, timeout_s, progress, _FIX)


def _next_control_ca(
    domains: Sequence[ManagedTrustDomain], target_version: CaVersion, stored_secrets: FleetSecrets
) -> CaSecret | None:
    """Return the control plane's CA at a stage that has not begun, unless that stage only adds a root."""
    for domain in domains:
        current = _require_ca(domain, stored_secrets)
        is_pending = current.version < target_version and current.ca.stage is not RotationStage.STABLE
        if domain.cluster_or_control == CONTROL and is_pending:
            return current.ca.next_stage(datetime.now(UTC))
    return None


def _secrets_at_version(
    domains: Sequence[ManagedTrustDomain], target_version: CaVersion, stored_secrets: FleetSecrets
) -> FleetSecrets:
    """Return all Secrets, after advancing the CAs that are one stage before `target_version`."""
    now = datetime.now(UTC)
    desired: dict[ClusterSecretRef, SecretData] = {}
    for domain in domains:
        versioned_ca = _require_ca(domain, stored_secrets)
        if versioned_ca.version < target_version:
            ca = (
                versioned_ca.ca
                if target_version.stage is RootRotationStage.COMPLETE
                else versioned_ca.ca.next_stage(now)
            )
            versioned_ca = CaWithRotationState(ca, target_version)
        desired |= desired_secrets(domain, versioned_ca, stored_secrets, now)
    return desired


def _require_ca(domain: ManagedTrustDomain, stored_secrets: FleetSecrets) -> CaWithRotationState:
    versioned_ca = stored_ca(domain, stored_secrets)
    if versioned_ca is None:
        raise ConfigError([f"{domain.ca_secrets[0]} is missing; run `gtm fleet apply` first"])
    if (
        versioned_ca.version.stage is RootRotationStage.COMPLETE
        and versioned_ca.ca.stage is not RotationStage.STABLE
    ):
        raise ConfigError([f"{domain.ca_secrets[0]} has several roots; finish the manual rotation first"])
    return versioned_ca
