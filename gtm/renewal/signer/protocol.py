# SPDX-License-Identifier: Apache-2.0
"""The signer's protocol: one line of JSON in each direction, over TCP.

It uses no TLS, because it must work after every certificate has expired. No message holds a secret, and the
root CA signs each response together with its request.
"""

import hashlib

import msgspec

DEFAULT_PORT = 8470
TIMEOUT_S = 5.0


class RenewalRequest(msgspec.Struct, frozen=True):
    """Selects a listed certificate. Nothing in a request is copied to the new one."""

    trust_domain: str
    key_fingerprint: str
    nonce: str


class Renewal(msgspec.Struct, frozen=True):
    chain_pem: bytes
    """Empty if the certificate is not listed. The bundle still reveals a missed root rotation."""
    bundle_pem: bytes
    now_s: float
    """The Unix time by the signer's clock."""


class RenewalResponse(msgspec.Struct, frozen=True, omit_defaults=True):
    """An encoded `Renewal` with its signature, or an error."""

    renewal: bytes = b""
    signature: bytes = b""
    error: str = ""


def encode_line(message: RenewalRequest | RenewalResponse) -> bytes:
    return msgspec.json.encode(message) + b"\n"


def signed_content(request_line: bytes, renewal: bytes) -> bytes:
    return hashlib.sha256(request_line).digest() + renewal
