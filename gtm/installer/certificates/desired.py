# SPDX-License-Identifier: Apache-2.0
"""Computes the content of a trust domain's Secrets from the stored Secrets. Reads no clock or file."""

import re
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import datetime
from enum import IntEnum
from ipaddress import ip_address
from typing import NamedTuple, Self

from cryptography import x509

from gtm.identity.envoy_support import missing_root
from gtm.identity.svid import chains_to_anchor
from gtm.installer.certificates.inventory import CONTROL, ClusterSecretRef, IdentitySpec, ManagedTrustDomain
from gtm.model.errors import ConfigError, WireError
from gtm.model.syntax.ip_prefix import is_address
from gtm.renewal.ca_secret import KEY, CaSecret
from gtm.renewal.identity_secret import IdentitySecret

SecretData = Mapping[str, bytes]
FleetSecrets = Mapping[ClusterSecretRef, SecretData]
_ROTATION = "rotation"


class RootRotationStage(IntEnum):
    """The stages of a root rotation. A stage is stored when it begins."""

    TRUST_NEW_ROOT = 1
    SIGN_WITH_NEW_ROOT = 2
    REMOVE_OLD_ROOT = 3
    COMPLETE = 4


class CaVersion(NamedTuple):
    """Orders the copies of a CA, which differ after an interrupted rotation."""

    last_fleet_rotation_number: int
    """The number of the fleet's rotation that last changed the CA, or 0."""
    stage: RootRotationStage


_NEVER_ROTATED = CaVersion(0, RootRotationStage.COMPLETE)


@dataclass(frozen=True, slots=True)
class CaWithRotationState:
    """The content of a CA Secret, with the progress of its latest rotation."""

    ca: CaSecret
    version: CaVersion = _NEVER_ROTATED

    @classmethod
    def from_data(cls, data: SecretData) -> Self:
        """Raises WireError."""
        if _ROTATION not in data:
            return cls(CaSecret.from_data(data))
        numbers = re.fullmatch(rb"(\d{1,9})\.([1-4])", data[_ROTATION])
        if numbers is None:
            raise WireError(f"`{_ROTATION}` must be a rotation's number and stage, such as 1.4")
        return cls(CaSecret.from_data(data), CaVersion(int(numbers[1]), RootRotationStage(int(numbers[2]))))

    def to_data(self) -> SecretData:
        return self.ca.to_data() | {_ROTATION: b"%d.%d" % self.version}


def stored_ca(domain: ManagedTrustDomain, stored_secrets: FleetSecrets) -> CaWithRotationState | None:
    """Return the newest copy of the CA. Raises ConfigError if a copy is invalid or from another fleet."""
    copies = {}
    for secret in domain.ca_secrets:
        if secret in stored_secrets:
            with _invalid_secret(secret):
                copies[secret] = CaWithRotationState.from_data(stored_secrets[secret])
                check_ca(domain, copies[secret].ca)
    if not copies:
        return None
    source, newest = max(copies.items(), key=lambda entry: entry[1].version)
    for secret, copy in copies.items():
        if set(copy.ca.roots).isdisjoint(newest.ca.roots):
            error = (
                f"{secret} has another CA than cluster {source.cluster}; "
                "delete gtm's Secrets in the cluster that kept them from an earlier installation"
            )
            raise ConfigError([error])
    return newest


def check_ca(domain: ManagedTrustDomain, ca: CaSecret) -> None:
    """Raise WireError unless the CA has its key and belongs to the trust domain."""
    if ca.trust_domain != domain.name:
        raise WireError(
            f"this is the CA of {ca.trust_domain}, not of {domain.name}; "
            "check the domain, cluster names and contexts in the fleet file"
        )
    if ca.key is None:
        raise WireError("ca.key is missing; restore it from a backup")
    if domain.cluster_or_control != CONTROL and (problem := missing_root(ca.roots[0], (), ca.roots)):
        raise WireError(f"ca.crt {problem}")


def desired_secrets(
    domain: ManagedTrustDomain, versioned_ca: CaWithRotationState, stored_secrets: FleetSecrets, now: datetime
) -> dict[ClusterSecretRef, SecretData]:
    """Return all Secrets of the trust domain. An identity that needs no change keeps its key.

    Raises ConfigError for an identity that is unreadable or from another CA, because it may be in use.
    """
    ca = versioned_ca.ca
    ca_data = versioned_ca.to_data()
    if domain.signs_sidecars:  # The agent reads its signer as a TLS Secret.
        ca_data = {**ca_data, "tls.crt": CaSecret(ca.roots[:1]).bundle_pem, "tls.key": ca_data[KEY]}
    desired = dict.fromkeys(domain.ca_secrets, ca_data)
    desired |= dict.fromkeys(domain.bundle_secrets, ca.without_keys().to_data())
    for secret in (*domain.identities, *domain.renew_only_identities):
        with _invalid_secret(secret):
            identity = _renew(domain, ca, stored_secrets[secret], now) if secret in stored_secrets else None
            spec = domain.identities.get(secret)
            if spec and not (identity and _has_names(identity, spec)):
                identity = IdentitySecret.issue(
                    ca,
                    spec.kind,
                    "root" if spec.kind == "root" else secret.cluster,
                    now,
                    lifetime=domain.identity_lifetime,
                    dns_names=[host for host in spec.extra_subject_alt_names if not is_address(host)],
                    ip_addresses=[host for host in spec.extra_subject_alt_names if is_address(host)],
                    etcd_user=spec.etcd_user,
                )
            if identity:
                desired[secret] = identity.to_data()
    return desired


def _renew(
    domain: ManagedTrustDomain, ca: CaSecret, identity_data: SecretData, now: datetime
) -> IdentitySecret:
    identity = IdentitySecret.from_data(identity_data)
    if not chains_to_anchor(identity.chain, ca.roots):
        raise WireError(
            f"another CA of {identity.spiffe_id.trust_domain} issued this identity; check the directory of "
            "--import-keys, or delete the Secret if it is left from an earlier installation"
        )
    return identity.renew_if_due(ca, now, domain.identity_lifetime)


def _has_names(identity: IdentitySecret, spec: IdentitySpec) -> bool:
    names = identity.chain[0].extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    hosts = {ip_address(host) if is_address(host) else host for host in spec.extra_subject_alt_names}
    return hosts <= {name.value for name in names} and spec.etcd_user in ("", identity.etcd_user)


@contextmanager
def _invalid_secret(secret: ClusterSecretRef) -> Iterator[None]:
    try:
        yield
    except WireError as error:
        raise ConfigError([f"{secret}: {error}"]) from error
