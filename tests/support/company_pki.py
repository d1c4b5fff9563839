# SPDX-License-Identifier: Apache-2.0
"""A company's own PKI: a root above an issuing intermediate, with any key types."""

from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from functools import cache
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, ed448, ed25519, rsa
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from cryptography.x509.oid import NameOID

from gtm.identity.ca.authority import identity_file_contents
from gtm.identity.key_files import replace_files_atomically
from tests.support.pki import Leaf, _unsigned

_rsa_key = cache(lambda bits, _owner: rsa.generate_private_key(65537, bits))
_CURVES = {"P-256": ec.SECP256R1, "P-384": ec.SECP384R1, "P-521": ec.SECP521R1, "secp256k1": ec.SECP256K1}


def new_key(kind: str, owner: str):
    if kind.startswith("RSA-"):
        return _rsa_key(int(kind[4:]), owner)
    if kind in _CURVES:
        return ec.generate_private_key(_CURVES[kind]())
    return {"Ed25519": ed25519.Ed25519PrivateKey, "Ed448": ed448.Ed448PrivateKey}[kind].generate()


@dataclass(frozen=True)
class Issuer:
    certificate: x509.Certificate
    key: object

    @property
    def pem(self) -> bytes:
        return self.certificate.public_bytes(Encoding.PEM)

    @property
    def key_pem(self) -> bytes:
        return self.key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())


def _sign(builder, key):
    has_hash = isinstance(key, rsa.RSAPrivateKey | ec.EllipticCurvePrivateKey)
    return builder.sign(key, hashes.SHA256() if has_hash else None)


def new_ca(name, kind="P-256", parent=None, *, lifetime=timedelta(days=3650), trust_domain="") -> Issuer:
    key, start = new_key(kind, name), datetime.now(UTC) - timedelta(minutes=5)
    subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)])
    builder = (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(parent.certificate.subject if parent else subject)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(start)
        .not_valid_after(start + lifetime)
        .add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
    )
    if trust_domain:
        names = x509.SubjectAlternativeName([x509.UniformResourceIdentifier(f"spiffe://{trust_domain}")])
        builder = builder.add_extension(names, critical=False)
    return Issuer(_sign(builder, parent.key if parent else key), key)


class CompanyPki:
    def __init__(self, root="P-256", intermediate="P-256") -> None:
        self.root = new_ca("Company Root", root)
        self.intermediate = new_ca("Company Issuing CA", intermediate, self.root)

    def files(
        self, spiffe_id, key="P-256", chain=("intermediate",), bundle=("root",), **leaf
    ) -> tuple[bytes, bytes, bytes]:
        """Return an identity's chain, key and bundle. `chain` and `bundle` name the CAs in those files."""
        private_key = new_key(key, "leaf")
        builder = _unsigned(Leaf(uris=(spiffe_id,), **leaf), private_key)
        builder = builder.issuer_name(self.intermediate.certificate.subject)
        issued = Issuer(_sign(builder, self.intermediate.key), private_key)
        return issued.pem + self._pem(chain), issued.key_pem, self._pem(bundle)

    def write(self, directory: Path, spiffe_id: str, **options) -> None:
        directory.mkdir(parents=True, exist_ok=True)
        replace_files_atomically(directory, identity_file_contents(*self.files(spiffe_id, **options)))

    def _pem(self, names) -> bytes:
        return b"".join(getattr(self, name).pem for name in names)
