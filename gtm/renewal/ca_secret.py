# SPDX-License-Identifier: Apache-2.0
"""A trust domain's CA as it is stored in a Kubernetes Secret, and the stages of a root rotation.

Reads no clock or file. `ca.crt` is the trust bundle, and its first root signs. A cluster that may issue
certificates also has that root's key in `ca.key`.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta
from enum import StrEnum
from typing import Self

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    load_pem_private_key,
)

from gtm.identity.ca.authority import ROOT_LIFETIME_S
from gtm.identity.ca.certificates import CertificateKeyPair, new_root
from gtm.identity.spiffe_id import SpiffeId
from gtm.identity.svid import certificate_trust_domains, check_authority, load_pem_chain
from gtm.model.errors import WireError

BUNDLE = "ca.crt"
KEY = "ca.key"
NEXT_KEY = "next-ca.key"
EXPIRY_WARNING = timedelta(days=90)


class RotationStage(StrEnum):
    """The stage of a root rotation."""

    STABLE = "stable"
    """One root signs and is trusted."""
    TRUST_NEW_ROOT = "trust-new-root"
    """Both roots are trusted, and the old root signs."""
    SIGN_WITH_NEW_ROOT = "sign-with-new-root"
    """Both roots are trusted, and the new root signs."""


@dataclass(frozen=True, slots=True)
class CaSecret:
    """The roots of one trust domain. `key` belongs to the first root, and `next_key` to the second."""

    roots: tuple[x509.Certificate, ...]
    key: ec.EllipticCurvePrivateKey | None = field(default=None, repr=False)
    next_key: ec.EllipticCurvePrivateKey | None = field(default=None, repr=False)

    @classmethod
    def create(cls, trust_domain: str, now: datetime) -> Self:
        """Create a CA that lasts ten years. Raises WireError for an invalid trust domain."""
        root = new_root(SpiffeId(trust_domain), now, now + timedelta(seconds=ROOT_LIFETIME_S))
        return cls((root.certificate,), root.key)

    @classmethod
    def from_data(cls, secret_data: Mapping[str, bytes]) -> Self:
        """Parse a Secret's data. Raises WireError."""
        if BUNDLE not in secret_data:
            raise WireError(f"{BUNDLE} is missing")
        roots = tuple(load_pem_chain(secret_data[BUNDLE]))
        for root in roots:
            check_authority(root)
        if len(certificate_trust_domains(roots[0])) != 1:
            raise WireError(f"the first root in {BUNDLE} must name its trust domain in a URI SAN")
        key, next_key = load_key(secret_data, KEY), load_key(secret_data, NEXT_KEY)
        if key and key.public_key() != roots[0].public_key():
            raise WireError(f"{KEY} does not match the first root in {BUNDLE}")
        if next_key and (len(roots) != 2 or next_key.public_key() != roots[1].public_key()):
            raise WireError(f"{NEXT_KEY} does not match the second root in {BUNDLE}")
        return cls(roots, key, next_key)

    def to_data(self) -> dict[str, bytes]:
        """Return the Secret's complete data. Remove any other key from the Secret."""
        keys = {KEY: self.key, NEXT_KEY: self.next_key}
        return {BUNDLE: self.bundle_pem} | {name: key_pem(key) for name, key in keys.items() if key}

    def without_keys(self) -> Self:
        """Return the copy for a cluster that trusts this CA but must not issue its certificates."""
        return replace(self, key=None, next_key=None)

    @property
    def trust_domain(self) -> str:
        (name,) = certificate_trust_domains(self.roots[0])
        return name

    @property
    def bundle_pem(self) -> bytes:
        return b"".join(root.public_bytes(Encoding.PEM) for root in self.roots)

    @property
    def not_after(self) -> datetime:
        """The expiry of the signing root. No certificate outlives it."""
        return self.roots[0].not_valid_after_utc

    def expires_soon(self, now: datetime) -> bool:
        """Return whether the signing root is in its last 90 days, or the last sixth of a shorter life."""
        lifetime = self.not_after - self.roots[0].not_valid_before_utc
        return self.not_after - now < min(EXPIRY_WARNING, lifetime / 6)

    def signer(self, now: datetime) -> CertificateKeyPair:
        """Return the signing root and its key. Raises WireError if the key is absent or the root expired."""
        if self.key is None:
            raise WireError(f"the CA of {self.trust_domain} has no {KEY} in this cluster")
        if now >= self.not_after:
            raise WireError(f"the root CA of {self.trust_domain} has expired; replace it")
        return CertificateKeyPair(self.roots[0], self.key)

    @property
    def stage(self) -> RotationStage:
        """The stage of the root rotation. Raises WireError for a copy without keys, which cannot tell."""
        if self.key is None:
            raise WireError(f"a root rotation needs the Secret that has {KEY}")
        if self.next_key:
            return RotationStage.TRUST_NEW_ROOT
        return RotationStage.STABLE if len(self.roots) == 1 else RotationStage.SIGN_WITH_NEW_ROOT

    def next_stage(self, now: datetime) -> Self:
        """Start or advance a root rotation.

        Call it only when every identity of the trust domain is synced with this stage
        (`gtm.renewal.identity_secret.IdentitySecret.is_synced`). Raises WireError for a copy without keys.
        """
        match self.stage:
            case RotationStage.STABLE:
                successor = self.create(self.trust_domain, now)
                return replace(self, roots=self.roots + successor.roots, next_key=successor.key)
            case RotationStage.TRUST_NEW_ROOT:
                return replace(self, roots=self.roots[::-1], key=self.next_key, next_key=None)
            case RotationStage.SIGN_WITH_NEW_ROOT:
                return replace(self, roots=self.roots[:1])


def load_key(secret_data: Mapping[str, bytes], entry_name: str) -> ec.EllipticCurvePrivateKey | None:
    """Parse the private key `entry_name` of a Secret, if it has one.

    Raises WireError, without quoting the key.
    """
    if entry_name not in secret_data:
        return None
    try:
        key = load_pem_private_key(secret_data[entry_name], password=None)
    except ValueError, TypeError:
        raise WireError(f"{entry_name} is not an unencrypted PEM private key") from None
    if not isinstance(key, ec.EllipticCurvePrivateKey):
        raise WireError(f"{entry_name} is not an ECDSA key")
    return key


def key_pem(key: ec.EllipticCurvePrivateKey) -> bytes:
    return key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
