# SPDX-License-Identifier: Apache-2.0
"""Signs text with an X509-SVID and verifies it, for data stored where other processes can write.

Callers pass in the time, and are responsible for authorizing the signer's SPIFFE ID.
"""

import base64
import binascii
from datetime import datetime
from typing import Protocol

import msgspec
from cryptography import x509
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, padding, rsa
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import load_pem_private_key

from gtm.identity.spiffe_id import SpiffeId
from gtm.identity.svid import (
    chains_to_anchor,
    check_authority,
    check_leaf,
    check_validity,
    load_certificate,
    load_pem_chain,
)
from gtm.identity.trust_bundle import Bundle
from gtm.model.errors import WireError
from gtm.model.ids import PemText

_MAX_CHAIN_LENGTH = 5
_PSS = padding.PSS(padding.MGF1(SHA256()), padding.PSS.DIGEST_LENGTH)

Base64Text = str
"""Bytes in base64 encoding."""


class SignedText(msgspec.Struct, frozen=True, kw_only=True):
    """Signed text, with the signer's certificate `chain` (PEM, leaf first) and a base64 `signature`."""

    text: str
    chain: PemText
    signature: Base64Text


class SigningIdentity(Protocol):
    """A certificate chain and its private key, in PEM."""

    @property
    def chain_pem(self) -> bytes:
        """The leaf certificate and its intermediates."""

    @property
    def key_pem(self) -> bytes:
        """The leaf's private key."""


def sign(signer: SigningIdentity, domain_separation_tag: str, text: str) -> SignedText:
    """Sign `text`. The signature is bound to `domain_separation_tag` and is invalid for any other."""
    key = load_pem_private_key(signer.key_pem, password=None)
    content = _bytes_to_sign(domain_separation_tag, text)
    match key:
        case ec.EllipticCurvePrivateKey():
            signature = key.sign(content, ec.ECDSA(SHA256()))
        case rsa.RSAPrivateKey():
            signature = key.sign(content, _PSS, SHA256())
        case ed25519.Ed25519PrivateKey():
            signature = key.sign(content)
        case _:
            raise WireError(f"unsupported key type {type(key).__name__}")
    encoded = base64.b64encode(signature).decode()
    return SignedText(text=text, chain=signer.chain_pem.decode(), signature=encoded)


def verify_signed_text(
    signed: SignedText, domain_separation_tag: str, bundle: Bundle, now: datetime
) -> SpiffeId:
    """Verify the signature for `domain_separation_tag` and return the signer's SPIFFE ID.

    Raises WireError unless the signer is in the bundle's trust domain, every certificate up to a CA in the
    bundle is valid at `now`, and the signature matches.
    """
    chain = load_pem_chain(signed.chain.encode())
    if len(chain) > _MAX_CHAIN_LENGTH:
        raise WireError(f"its chain has {len(chain)} certificates, more than {_MAX_CHAIN_LENGTH}")
    signer = check_leaf(chain[0], now)
    if signer.trust_domain != bundle.trust_domain:
        raise WireError(f"{signer} is not in trust domain {bundle.trust_domain}")
    for depth, ca_certificate in enumerate(chain[1:]):
        check_authority(ca_certificate)
        check_validity(ca_certificate, now)
        _check_path_length(ca_certificate, depth)
    ca_certificates = map(load_certificate, bundle.x509_authorities)
    if not chains_to_anchor(chain, [ca for ca in ca_certificates if _is_valid(ca, now)]):
        raise WireError(f"the certificate of {signer} does not chain to a CA of {bundle.trust_domain}")
    _check_signature(chain[0], signed, domain_separation_tag)
    return signer


def _bytes_to_sign(domain_separation_tag: str, text: str) -> bytes:
    return f"gtm {domain_separation_tag}\0{text}".encode()


def _check_signature(leaf: x509.Certificate, signed: SignedText, domain_separation_tag: str) -> None:
    key = leaf.public_key()
    content = _bytes_to_sign(domain_separation_tag, signed.text)
    try:
        signature = base64.b64decode(signed.signature, validate=True)
        match key:
            case ec.EllipticCurvePublicKey():
                key.verify(signature, content, ec.ECDSA(SHA256()))
            case rsa.RSAPublicKey():
                key.verify(signature, content, _PSS, SHA256())
            case ed25519.Ed25519PublicKey():
                key.verify(signature, content)
            case _:
                raise WireError(f"unsupported key type {type(key).__name__}")
    except (InvalidSignature, binascii.Error) as error:
        raise WireError("its signature is invalid") from error


def _check_path_length(ca_certificate: x509.Certificate, ca_count_below: int) -> None:
    """Raise WireError if the CA's path length constraint forbids `ca_count_below` CAs below it."""
    max_depth = ca_certificate.extensions.get_extension_for_class(x509.BasicConstraints).value.path_length
    if max_depth is not None and ca_count_below > max_depth:
        raise WireError("its chain violates a CA's path length constraint")


def _is_valid(certificate: x509.Certificate, now: datetime) -> bool:
    return certificate.not_valid_before_utc <= now <= certificate.not_valid_after_utc
