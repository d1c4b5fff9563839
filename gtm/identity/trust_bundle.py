# SPDX-License-Identifier: Apache-2.0
"""The trust bundle of one trust domain, and its rendering as PEM and as SPIFFE's JSON. Pure."""

import base64
import json
from collections.abc import Mapping
from dataclasses import dataclass

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.hazmat.primitives.serialization import Encoding

from gtm.identity.spiffe_id import check_trust_domain
from gtm.identity.svid import check_authority, load_certificate, load_pem_chain
from gtm.model.errors import WireError

DEFAULT_REFRESH_HINT_S = 300
MIN_REFRESH_S = 60
MAX_REFRESH_S = 3600
USE_X509 = "x509-svid"


@dataclass(frozen=True, slots=True)
class Bundle:
    """The trust bundle of one trust domain.

    `x509_authorities` holds DER certificates in document order. If it is empty, no SVID of the domain is
    trusted. `sequence` is None if the publisher omits it. `refresh_hint_s` is the publisher's refresh hint in
    seconds, unclamped.
    """

    trust_domain: str
    x509_authorities: tuple[bytes, ...]
    sequence: int | None = None
    refresh_hint_s: int = DEFAULT_REFRESH_HINT_S

    @property
    def refresh_s(self) -> int:
        """The refresh hint in seconds, clamped to between one minute and one hour."""
        return min(max(self.refresh_hint_s, MIN_REFRESH_S), MAX_REFRESH_S)

    @property
    def trusts_nobody(self) -> bool:
        """Whether the bundle has no X.509 authority, so that every SVID of the domain is untrusted."""
        return not self.x509_authorities

    def pem(self) -> bytes:
        """Return the CA certificates as PEM, for TLS libraries and Envoy."""
        return b"".join(load_certificate(der).public_bytes(Encoding.PEM) for der in self.x509_authorities)


def render_bundle(bundle: Bundle) -> str:
    """Render a SPIFFE bundle as JSON, with one certificate per entry and no `kid` (X509-SVID section 6)."""
    return (
        json.dumps({**_bundle_to_dict(bundle), "spiffe_refresh_hint": bundle.refresh_hint_s}, indent=1) + "\n"
    )


def render_bundle_map(bundles_by_trust_domain: Mapping[str, Bundle]) -> str:
    """Render bundles, keyed by trust domain, as a bundle map without refresh hints."""
    return json.dumps(
        {
            "trust_domains": {
                name: _bundle_to_dict(bundles_by_trust_domain[name])
                for name in sorted(bundles_by_trust_domain)
            }
        },
        indent=1,
    )


def bundle_from_pem(
    pem: bytes,
    trust_domain: str,
    spiffe_sequence: int | None = None,
    refresh_hint_s: int = DEFAULT_REFRESH_HINT_S,
) -> Bundle:
    """Build a bundle from CA certificates in PEM. Raises WireError."""
    certificates = load_pem_chain(pem)
    for certificate in certificates:
        check_authority(certificate)
    der = tuple(certificate.public_bytes(Encoding.DER) for certificate in certificates)
    return Bundle(check_trust_domain(trust_domain), der, spiffe_sequence, refresh_hint_s)


def _bundle_to_dict(bundle: Bundle) -> dict[str, object]:
    document: dict[str, object] = {"keys": [_jwk(der) for der in bundle.x509_authorities]}
    if bundle.sequence is not None:
        document["spiffe_sequence"] = bundle.sequence
    return document


def _jwk(der: bytes) -> dict[str, object]:
    certificate = load_certificate(der)
    return {**_key_members(certificate), "use": USE_X509, "x5c": [base64.b64encode(der).decode()]}


def _key_members(certificate: x509.Certificate) -> dict[str, object]:
    """Return the JWK parameters of the public key (RFC 7518 sections 6.2.1 and 6.3.1)."""
    key = certificate.public_key()
    if isinstance(key, ec.EllipticCurvePublicKey):
        curves = {"secp256r1": "P-256", "secp384r1": "P-384", "secp521r1": "P-521"}
        size = (key.curve.key_size + 7) // 8
        point = key.public_numbers()
        if key.curve.name in curves:
            coordinates = {"x": _base64url(point.x, size), "y": _base64url(point.y, size)}
            return {"kty": "EC", "crv": curves[key.curve.name], **coordinates}
    if isinstance(key, rsa.RSAPublicKey):
        modulus, exponent = key.public_numbers().n, key.public_numbers().e
        return {
            "kty": "RSA",
            "n": _base64url(modulus, (modulus.bit_length() + 7) // 8),
            "e": _base64url(exponent, (exponent.bit_length() + 7) // 8),
        }
    raise WireError("bundle: only RSA and EC (P-256, P-384, P-521) authorities can be published")


def _base64url(number: int, size_bytes: int) -> str:
    return base64.urlsafe_b64encode(number.to_bytes(size_bytes, "big")).rstrip(b"=").decode()
