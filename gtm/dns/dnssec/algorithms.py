# SPDX-License-Identifier: Apache-2.0
"""Signing functions for ECDSA P-256 with SHA-256 (RFC 6605 section 4) and Ed25519 (RFC 8080 section 4).

ECDSA is deterministic (RFC 6979) if OpenSSL supports it, so all servers produce identical signatures.
"""

from collections.abc import Iterable, Mapping

from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric.ec import ECDSA, EllipticCurvePrivateKey
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.asymmetric.utils import decode_dss_signature
from cryptography.hazmat.primitives.hashes import SHA256

from gtm.dns.dnssec.keyfile import ZoneKeyPair
from gtm.dns.dnssec.signer import SignBytes


def signing_functions(key_pairs: Iterable[ZoneKeyPair]) -> Mapping[bytes, SignBytes]:
    """Return a signing function for each key, indexed by DNSKEY RDATA."""
    scheme = _scheme()
    functions: dict[bytes, SignBytes] = {}
    for pair in key_pairs:
        if isinstance(pair.private_key, Ed25519PrivateKey):
            functions[pair.key.dnskey] = pair.private_key.sign
        else:
            functions[pair.key.dnskey] = _ecdsa(pair.private_key, scheme)
    return functions


def _scheme() -> ECDSA:
    try:
        return ECDSA(SHA256(), deterministic_signing=True)
    except UnsupportedAlgorithm:
        return ECDSA(SHA256())


def _ecdsa(private_key: EllipticCurvePrivateKey, scheme: ECDSA) -> SignBytes:
    def sign(data: bytes) -> bytes:
        r, s = decode_dss_signature(private_key.sign(data, scheme))
        return r.to_bytes(32, "big") + s.to_bytes(32, "big")

    return sign
