# SPDX-License-Identifier: Apache-2.0
"""Reads the certificates of a CA that is not gtm's."""

from pathlib import Path

from cryptography.hazmat.primitives.serialization import Encoding

from gtm.identity.svid import load_pem_chain
from gtm.model.errors import WireError
from gtm.runtime.files.pem import read_pem


def read_ca_file(path: Path) -> bytes:
    """Return the certificates in a PEM file, without any key that it contains. Raises ValueError."""
    try:
        certificates = load_pem_chain(read_pem(path))
    except OSError as error:
        raise ValueError(f"cannot read {path}: {error.strerror}") from None
    except WireError:
        raise ValueError(f"{path} contains no PEM certificate") from None
    return b"".join(certificate.public_bytes(Encoding.PEM) for certificate in certificates)
