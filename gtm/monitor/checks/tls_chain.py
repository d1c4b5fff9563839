# SPDX-License-Identifier: Apache-2.0
"""Reads the validity periods of a server's certificate chain.

`gtm up` does not load `cryptography`, and `ssl` decodes only verified certificates, so this module reads the
first fields of the DER itself (RFC 5280, section 4.1).
"""

import hashlib
import math
import ssl
from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import lru_cache
from itertools import islice
from typing import NamedTuple

from gtm.model.expiry import CertificateDates
from gtm.model.server_certificate import OverdueServerCertificate

_VERSION_TAG = 0xA0
_UTC_TIME_TAG = 0x17
_LONG_LENGTH = 0x80


class ChainCertificate(NamedTuple):
    fingerprint: str
    dates: CertificateDates
    issuer: bytes
    subject: bytes


@dataclass(frozen=True, slots=True)
class ServerChain:
    """A server's certificate, and those of its issuers that expire earlier."""

    leaf: ChainCertificate
    earlier_issuers: tuple[ChainCertificate, ...] = ()

    def next_change_s(self, now_s: float) -> float:
        """Return the next Unix time at which a certificate becomes overdue or expires."""
        periods = [each.dates for each in (self.leaf, *self.earlier_issuers)]
        times = (at_s for dates in periods for at_s in (dates.until_s - dates.warning_s, dates.until_s))
        return min((at_s for at_s in times if at_s > now_s), default=math.inf)

    def overdue(self, now_s: float, place: str, hosts: Collection[str]) -> OverdueServerCertificate | None:
        """Return the first certificate to expire, of those that should have been renewed."""
        for each in sorted((self.leaf, *self.earlier_issuers), key=lambda each: each.dates.until_s):
            if now_s >= each.dates.until_s - each.dates.warning_s:
                return OverdueServerCertificate(
                    fingerprint=each.fingerprint,
                    from_s=each.dates.from_s,
                    until_s=each.dates.until_s,
                    is_issuer=each is not self.leaf,
                    hosts=tuple(hosts),
                    places=(place,),
                )
        return None


def parse_chain(certificates: Sequence[bytes], *, is_verified: bool) -> ServerChain | None:
    """Parse DER certificates, the server's own first. Return None if that one is malformed.

    In an unverified chain, only the direct issuer counts. Clients ignore an expired cross-signed root.
    """
    leaf = _parse(certificates[0]) if certificates else None
    if leaf is None:
        return None
    issuers = [
        issuer
        for issuer in map(_parse, certificates[1:])
        if issuer and (is_verified or issuer.subject == leaf.issuer)
    ]
    if not is_verified:
        issuers = sorted(issuers, key=lambda issuer: issuer.dates.until_s)[-1:]
    return ServerChain(leaf, tuple(each for each in issuers if each.dates.until_s < leaf.dates.until_s))


def peer_chain(tls: ssl.SSLSocket | ssl.SSLObject) -> ServerChain | None:
    """Return the server's chain after a full handshake."""
    is_verified = tls.context.verify_mode != ssl.CERT_NONE
    return parse_chain(peer_certificates(tls, is_verified=is_verified), is_verified=is_verified)


def peer_certificates(tls: ssl.SSLSocket | ssl.SSLObject, *, is_verified: bool) -> list[bytes]:
    """Return the DER certificates that the server has sent, even if the handshake then failed."""
    return tls.get_verified_chain() if is_verified else tls.get_unverified_chain()


@lru_cache(maxsize=1024)
def _parse(der: bytes) -> ChainCertificate | None:
    with suppress(ValueError, IndexError, StopIteration):
        _, certificate = next(_elements(der))
        _, signed_part = next(_elements(certificate))
        fields = (content for tag, content in _elements(signed_part) if tag != _VERSION_TAG)
        _serial, _algorithm, issuer, validity, subject = islice(fields, 5)
        from_s, until_s = (_unix_time(tag, text.decode()) for tag, text in _elements(validity))
        fingerprint = hashlib.sha256(der).hexdigest()[:16]
        dates = CertificateDates.of_leaf(fingerprint, min(from_s, until_s), until_s)
        return ChainCertificate(fingerprint, dates, issuer, subject)
    return None


def _elements(der: bytes) -> Iterator[tuple[int, bytes]]:
    """Yield the tag and the content of each element."""
    start = 0
    while start < len(der):
        tag, length = der[start], der[start + 1]
        start += 2
        if length >= _LONG_LENGTH:
            end = start + length - _LONG_LENGTH
            length, start = int.from_bytes(der[start:end]), end
        yield tag, der[start : start + length]
        start += length


def _unix_time(tag: int, text: str) -> float:
    if tag == _UTC_TIME_TAG:
        text = ("19" if text >= "50" else "20") + text
    parsed = datetime.fromisoformat(f"{text[:8]}T{text[8:]}")
    return parsed.replace(tzinfo=parsed.tzinfo or UTC).timestamp()
