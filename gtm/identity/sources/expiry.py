# SPDX-License-Identifier: Apache-2.0
"""Reads the dates of certificates from files and from servers. The results never grant trust."""

import asyncio
import ssl
import time
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from functools import lru_cache
from pathlib import Path
from urllib.parse import urlsplit

from cryptography import x509
from msgspec.structs import replace

from gtm.identity.svid import certificate_trust_domains, chains_to_anchor, load_certificate, load_pem_chain
from gtm.model.errors import ConfigError, StoreUnavailable, WireError
from gtm.model.expiry import CertificateDates, CertificateUse
from gtm.runtime.files.pem import load_key_files, read_pem
from gtm.runtime.waiting import cancel_and_wait

_HANDSHAKE_TIMEOUT_S = 5.0
_CLOSE_TIMEOUT_S = 1.0


class CertificateExpired(ConfigError):
    """A certificate has expired or is not valid yet, so a retry cannot help."""


@lru_cache(maxsize=32)
def chain_dates(name: str, chain_pem: bytes, bundle_pem: bytes = b"") -> tuple[CertificateDates, ...]:
    """Return the dates of a chain, and of the root that signed it. Other roots do not matter to it.

    Raises WireError.
    """
    chain = load_pem_chain(chain_pem)
    leaf = CertificateDates.of_leaf(name, _start_s(chain[0]), min(map(_end_s, chain)))
    roots = load_pem_chain(bundle_pem) if bundle_pem else []
    root = max((root for root in roots if chains_to_anchor(chain, [root])), key=_end_s, default=None)
    if root is None:
        return (leaf,)
    return leaf, CertificateDates.of_root(
        min(certificate_trust_domains(chain[0]), default=root.subject.rfc4514_string()),
        _start_s(root),
        _end_s(root),
        leaf_lifetime_s=leaf.until_s - leaf.from_s,
        has_successor=max(map(_end_s, roots)) > _end_s(root),
    )


def file_dates(name: str, chain: Path, bundle: Path | None = None) -> tuple[CertificateDates, ...]:
    """Like `chain_dates`. Unreadable files have no dates, and the code that uses them reports why."""
    try:
        return chain_dates(name, read_pem(chain), read_pem(bundle) if bundle else b"")
    except OSError, WireError:
        return ()


def public_dates(process: str, chains: Iterable[Path | None]) -> Iterator[CertificateDates]:
    """Yield the dates of server certificates. A public chain may hold an expired cross-signed root."""
    for chain in filter(None, chains):
        with suppress(OSError, WireError):
            leaf = load_pem_chain(read_pem(chain))[0]
            dates = CertificateDates.of_leaf(f"{process} ({chain})", _start_s(leaf), _end_s(leaf))
            yield replace(dates, use=CertificateUse.PUBLIC)


async def etcd_dates(
    endpoint: str, certificate: Path | None = None, key: Path | None = None
) -> CertificateDates | None:
    """Return the dates of the certificate that a member presents, or None if the handshake fails."""
    # Verification would hide an expired certificate. Nothing is sent after the handshake.
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    with suppress(OSError, ValueError, WireError):
        if certificate:
            load_key_files(context, certificate, key)
        url = urlsplit(endpoint if "//" in endpoint else f"//{endpoint}")
        async with asyncio.timeout(_HANDSHAKE_TIMEOUT_S):
            _, writer = await asyncio.open_connection(url.hostname, url.port, ssl=context)
        try:
            tls = writer.get_extra_info("ssl_object")
            leaf = load_certificate(tls.getpeercert(True) if tls else b"")
            # An abort can discard the handshake's last message, and etcd would log a rejected connection.
            writer.close()
            with suppress(OSError):
                async with asyncio.timeout(_CLOSE_TIMEOUT_S):
                    await writer.wait_closed()
        finally:
            writer.transport.abort()
        return CertificateDates.of_leaf(f"etcd member {url.netloc}", _start_s(leaf), _end_s(leaf))
    return None


def require_valid(certificates: Sequence[CertificateDates]) -> None:
    """Raise CertificateExpired with every certificate that is outside its validity period."""
    now_s = time.time()
    if messages := {dates.message(now_s) for dates in certificates if not dates.is_valid(now_s)}:
        raise CertificateExpired(sorted(messages))


async def require_valid_etcd(
    endpoints: Sequence[str], certificate: Path | None = None, key: Path | None = None
) -> None:
    """Raise StoreUnavailable if members respond, but none has a valid certificate."""
    tasks = [asyncio.create_task(etcd_dates(endpoint, certificate, key)) for endpoint in endpoints]
    invalid = []
    try:
        for result in asyncio.as_completed(tasks):
            if dates := await result:
                if dates.is_valid(time.time()):
                    return
                invalid.append(dates)
    finally:
        await cancel_and_wait(*tasks)
    if invalid:
        raise StoreUnavailable("\n".join(sorted(dates.message(time.time()) for dates in invalid)))


def _start_s(certificate: x509.Certificate) -> float:
    return certificate.not_valid_before_utc.timestamp()


def _end_s(certificate: x509.Certificate) -> float:
    return certificate.not_valid_after_utc.timestamp()
