# SPDX-License-Identifier: Apache-2.0
"""Turns the peers' shared secret into mutual TLS 1.3.

Every node derives the same Ed25519 key from the secret, presents its self-signed certificate, and trusts only
that certificate.
"""

import datetime as dt
import hashlib
import ssl
from pathlib import Path

lazy from cryptography import x509
lazy from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
lazy from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from gtm.model.errors import ConfigError
from gtm.runtime.files.encoding import decode_text
from gtm.runtime.files.pem import load_key_pair

_MIN_LENGTH, _MAX_LENGTH = 32, 4096
_MIN_DISTINCT = 8


def read_secret(path: Path) -> bytes:
    """Return the secret, however an editor saved it. Raises ConfigError if it is missing or weak."""

    def error(problem: str) -> ConfigError:
        fix = f"create it with `openssl rand -hex 32 > {path}` on one node, and copy it to the others"
        return ConfigError([f"peers.secret_file: {path} {problem}; {fix}"])

    try:
        with path.open("rb") as file:
            content = file.read(_MAX_LENGTH + 1)
    except OSError as cause:
        raise error(f"cannot be read ({cause.strerror})") from cause
    try:
        secret = decode_text(content).encode().strip()
    except UnicodeError:  # Random bytes are a secret too.
        secret = content.strip()
    if len(content) > _MAX_LENGTH:
        raise error(f"has more than {_MAX_LENGTH} bytes")
    # Anyone who connects sees the public key, and can then try secrets offline.
    if len(secret) < _MIN_LENGTH:
        raise error(f"is too weak: it has {len(secret)} characters, and needs {_MIN_LENGTH} random ones")
    if len(set(secret)) < _MIN_DISTINCT or secret[len(secret) // 2 :] in secret[:-1]:
        raise error("is too weak: it repeats itself")
    return secret


def tls_contexts(secret: bytes) -> tuple[ssl.SSLContext, ssl.SSLContext]:
    """Return the server's and the client's context."""
    certificate, key = _certificate_and_key(secret)
    server, client = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    server.num_tickets = 0
    client.check_hostname = False  # All nodes have the same certificate.
    for context in (server, client):
        context.minimum_version = ssl.TLSVersion.TLSv1_3
        context.verify_mode = ssl.CERT_REQUIRED
        context.load_verify_locations(cadata=certificate.decode())
        load_key_pair(context, certificate, key)
    return server, client


def _certificate_and_key(secret: bytes) -> tuple[bytes, bytes]:
    key = Ed25519PrivateKey.from_private_bytes(
        hashlib.scrypt(secret, salt=b"gtm peers v1", n=2**14, r=8, p=1, dklen=32)
    )
    name = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, "gtm peer")])
    certificate = x509.CertificateBuilder(
        issuer_name=name,
        subject_name=name,
        public_key=key.public_key(),
        serial_number=1,
        # Valid at any time, so that a wrong clock cannot break the link.
        not_valid_before=dt.datetime(1970, 1, 1, tzinfo=dt.UTC),
        not_valid_after=dt.datetime(9999, 12, 31, 23, 59, 59, tzinfo=dt.UTC),
    ).sign(key, None)
    return (
        certificate.public_bytes(Encoding.PEM),
        key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()),
    )
