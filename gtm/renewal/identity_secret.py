# SPDX-License-Identifier: Apache-2.0
"""An identity as it is stored in a Kubernetes Secret: how it is issued, when it is due, and its renewal.

Reads no clock or file. Keys and serial numbers are random. A renewed certificate keeps the names of the
previous one, so renewal needs no list of names or addresses. It loses a name that is reserved for etcd.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta
from pathlib import Path
from typing import Self

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding

from gtm.identity.ca.certificates import (
    BACKDATE_S,
    alternative_names,
    build_subject,
    is_reserved_name,
    new_leaf,
)
from gtm.identity.ca.operations import identity_request
from gtm.identity.spiffe_id import SpiffeId
from gtm.identity.svid import SECRET_NAMES, chains_to_anchor, check_authority, check_leaf, load_pem_chain
from gtm.model.errors import WireError
from gtm.model.syntax.quantity import parse_duration
from gtm.renewal.ca_secret import CaSecret, key_pem, load_key

CHAIN, KEY, BUNDLE = SECRET_NAMES
PENDING_KEY = "pending.key"
DEFAULT_LIFETIME = timedelta(days=30)
MIN_LIFETIME = timedelta(minutes=1)
RENEW_AFTER = 1 / 3
"""The share of its lifetime after which a certificate is renewed. The rest is the margin for outages."""


@dataclass(frozen=True, slots=True)
class IdentitySecret:
    """A certificate chain with its key and trust bundle. `pending_key` waits for another cluster's CA."""

    chain: tuple[x509.Certificate, ...]
    key: ec.EllipticCurvePrivateKey = field(repr=False)
    trust_bundle_pem: bytes
    pending_key: ec.EllipticCurvePrivateKey | None = field(default=None, repr=False)

    @classmethod
    def issue(
        cls,
        ca: CaSecret,
        identity_kind: str,
        identity_name: str,
        now: datetime,
        *,
        lifetime: timedelta = DEFAULT_LIFETIME,
        dns_names: Sequence[str] = (),
        ip_addresses: Sequence[str] = (),
        etcd_user: str = "",
    ) -> Self:
        """Issue a first identity, with the kinds and names of `gtm ca issue`.

        Raises ConfigError for an invalid kind or name, and WireError for an invalid address or a CA that
        cannot sign.
        """
        request = identity_request(
            ca.trust_domain,
            identity_kind,
            identity_name,
            Path(),
            extra_dns_names=dns_names,
            ip_addresses=ip_addresses,
        )
        try:
            subject = build_subject(etcd_user or request.common_name)
            names = alternative_names(request.spiffe_id, request.dns_names, request.ip_addresses)
        except ValueError as error:
            raise WireError(f"{request.spiffe_id}: invalid name for a certificate: {error}") from error
        leaf = new_leaf(subject, names, ca.signer(now), *_validity(ca, now, lifetime))
        return cls((leaf.certificate,), leaf.key, ca.bundle_pem)

    @classmethod
    def from_data(cls, secret_data: Mapping[str, bytes]) -> Self:
        """Parse a Secret's data. The certificate may have expired. Raises WireError."""
        key = load_key(secret_data, KEY)
        if key is None or CHAIN not in secret_data or BUNDLE not in secret_data:
            raise WireError(f"an identity needs {CHAIN}, {KEY} and {BUNDLE}")
        chain = tuple(load_pem_chain(secret_data[CHAIN]))
        check_leaf(chain[0])
        for issuer in chain[1:]:
            check_authority(issuer)
        if key.public_key() != chain[0].public_key():
            raise WireError(f"{KEY} does not match {CHAIN}")
        return cls(chain, key, secret_data[BUNDLE], load_key(secret_data, PENDING_KEY))

    def to_data(self) -> dict[str, bytes]:
        """Return the Secret's complete data."""
        chain_pem = b"".join(certificate.public_bytes(Encoding.PEM) for certificate in self.chain)
        data = {CHAIN: chain_pem, KEY: key_pem(self.key), BUNDLE: self.trust_bundle_pem}
        if self.pending_key:
            data[PENDING_KEY] = key_pem(self.pending_key)
        return data

    @property
    def spiffe_id(self) -> SpiffeId:
        return check_leaf(self.chain[0])

    @property
    def etcd_user(self) -> str:
        return etcd_user_of(self.chain[0])

    @property
    def not_after(self) -> datetime:
        """The earliest expiry in the chain."""
        return min(certificate.not_valid_after_utc for certificate in self.chain)

    def lifetime_used(self, now: datetime) -> float:
        """Return the share of the lifetime that has passed, which is above 1 after expiry."""
        not_before = self.chain[0].not_valid_before_utc
        return (now - not_before) / max(self.not_after - not_before, timedelta(seconds=1))

    def is_old(self, now: datetime) -> bool:
        """Return whether the certificate is old enough to renew."""
        return self.lifetime_used(now) >= RENEW_AFTER

    def starts_after(self, now: datetime) -> bool:
        """Return whether the chain is not valid yet, as when a clock was ahead while it was issued."""
        return any(now < certificate.not_valid_before_utc for certificate in self.chain)

    def is_due(self, ca: CaSecret, now: datetime) -> bool:
        """Return whether the certificate is old or not valid yet, or the signing root has changed."""
        if not chains_to_anchor(self.chain, ca.roots[:1]):
            return True
        if self.starts_after(now):
            return now >= ca.roots[0].not_valid_before_utc  # Otherwise, the caller's clock is behind.
        return self.is_old(now) and self.not_after < ca.not_after

    def is_synced(self, ca: CaSecret) -> bool:
        """Return whether the identity has the CA's bundle and a certificate from its signing root."""
        return self.trust_bundle_pem == ca.bundle_pem and chains_to_anchor(self.chain, ca.roots[:1])

    def with_bundle(self, ca: CaSecret) -> Self:
        """Return the identity with the CA's bundle. Raises WireError if another CA issued it."""
        if self.spiffe_id.trust_domain != ca.trust_domain or not chains_to_anchor(self.chain, ca.roots):
            raise WireError(
                f"{self.spiffe_id} was not issued by this CA of {ca.trust_domain}; "
                "name the right CA Secret, or issue the identity again"
            )
        return replace(self, trust_bundle_pem=ca.bundle_pem)

    def renew_if_due(self, ca: CaSecret, now: datetime, lifetime: timedelta) -> Self:
        """Update the bundle, and replace the key and certificate if they are due or have expired.

        Raises WireError if another CA issued the identity, or if this CA cannot sign.
        """
        identity = self.with_bundle(ca)
        if not identity.is_due(ca, now):
            return identity
        previous = self.chain[0]
        names = x509.SubjectAlternativeName(
            name
            for name in previous.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
            if not (isinstance(name, x509.DNSName) and is_reserved_name(name.value, self.spiffe_id))
        )
        leaf = new_leaf(previous.subject, names, ca.signer(now), *_validity(ca, now, lifetime))
        return replace(identity, chain=(leaf.certificate,), key=leaf.key, pending_key=None)


def etcd_user_of(certificate: x509.Certificate) -> str:
    """Return the common name, which etcd uses as the user name."""
    names = certificate.subject.get_attributes_for_oid(x509.NameOID.COMMON_NAME)
    return str(names[0].value) if names else ""


def parse_lifetime(text: str) -> timedelta:
    """Parse a certificate lifetime, such as 30d. Raises ValueError."""
    try:
        lifetime = timedelta(seconds=parse_duration(text))
    except OverflowError as error:
        raise ValueError(str(error)) from error
    if lifetime < MIN_LIFETIME:
        raise ValueError("must be at least 1m")
    return lifetime


def _validity(ca: CaSecret, now: datetime, lifetime: timedelta) -> tuple[datetime, datetime]:
    """Return a new certificate's start, backdated for clock skew, and its end."""
    return now - min(timedelta(seconds=BACKDATE_S), lifetime / 10), min(now + lifetime, ca.not_after)
