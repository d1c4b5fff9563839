# SPDX-License-Identifier: Apache-2.0
"""Creates expired or outdated trust bundles for trust faults.

The CA is not modified, so the certificates and bundles that it issues stay valid.
"""

from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Literal

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.serialization import Encoding

from gtm.identity.ca.authority import write_identity
from gtm.identity.ca.certificates import CertificateKeyPair, new_root
from gtm.identity.ca.key_store import CaKeyStore
from gtm.identity.sources.svid_files import Identity
from gtm.identity.spiffe_id import SpiffeId


def replace_trust_bundle(identity_dir: Path, identity: Identity, bundle_pem: bytes) -> None:
    """Atomically replace an identity's trust bundle."""
    write_identity(identity_dir, replace(identity, bundle_pem=bundle_pem))


def stale_trust_bundle(ca_dir: Path, staleness: Literal["expired", "older"]) -> bytes:
    """Return the PEM of an expired copy of the CA's root, or of a root from before a rotation."""
    key_store = CaKeyStore.open(ca_dir)
    now = datetime.now(UTC)
    if staleness == "older":
        root = new_root(SpiffeId(key_store.state.trust_domain), now, now + timedelta(days=1)).certificate
    else:
        root = _expired_copy(key_store.root, now)
    return root.public_bytes(Encoding.PEM)


def _expired_copy(root: CertificateKeyPair, now: datetime) -> x509.Certificate:
    original = root.certificate
    builder = (
        x509.CertificateBuilder()
        .subject_name(original.subject)
        .issuer_name(original.issuer)
        .public_key(original.public_key())
        .serial_number(original.serial_number)
        .not_valid_before(now - timedelta(days=2))
        .not_valid_after(now - timedelta(hours=1))
    )
    for extension in original.extensions:
        builder = builder.add_extension(extension.value, extension.critical)
    return builder.sign(root.key, hashes.SHA256())
