# SPDX-License-Identifier: Apache-2.0
"""Changes the dates of issued certificates."""

from datetime import UTC, datetime, timedelta

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.serialization import Encoding, load_pem_private_key

DAY_S = 86400


def with_dates(pem, key_file, start_s, end_s):
    """Sign the first certificate again, with a validity period that is relative to now."""
    old, *issuers = x509.load_pem_x509_certificates(pem)
    start, end = (datetime.now(UTC) + timedelta(seconds=seconds) for seconds in (start_s, end_s))
    builder = x509.CertificateBuilder(
        old.issuer,
        old.subject,
        old.public_key(),
        x509.random_serial_number(),
        extensions=list(old.extensions),
    )
    key = load_pem_private_key(key_file.read_bytes(), password=None)
    new = builder.not_valid_before(start).not_valid_after(end).sign(key, hashes.SHA256())
    return b"".join(certificate.public_bytes(Encoding.PEM) for certificate in (new, *issuers))


def redate(pki, files, start_s, end_s):
    domain = files.load().spiffe_id.trust_domain
    key_file = pki.root / "authorities" / domain / "intermediate.key"
    files.svid_path.write_bytes(with_dates(files.svid_path.read_bytes(), key_file, start_s, end_s))
