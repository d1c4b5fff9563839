# SPDX-License-Identifier: Apache-2.0
"""Signed zones for tests, and validation of their answers with dnspython."""

from collections.abc import Sequence
from dataclasses import replace

import dns.dnssec
import dns.message
import dns.name
import dns.rdataclass
import dns.rdatatype
import dns.rrset

from gtm.dns.dnssec.algorithms import signing_functions
from gtm.dns.dnssec.apex import SignedZones
from gtm.dns.dnssec.key_timing import KeyTimes
from gtm.dns.dnssec.keyfile import ZoneKeyPair, generate_key_pair
from gtm.dns.dnssec.records import Algorithm
from gtm.dns.dnssec.signer import Signer
from gtm.dns.protocol.key_set import VALIDITY_S
from gtm.dns.zone import Zone

NOW = 1_700_000_000


def active_pair(
    zone: str,
    *,
    is_entry_point: bool = True,
    algorithm: Algorithm = Algorithm.ECDSAP256SHA256,
    now: int = NOW,
) -> ZoneKeyPair:
    """Return a key that has been active for 30 days."""
    since = now - 30 * 86400
    offer = since if is_entry_point else None
    times = KeyTimes(created=since, publish=since, activate=since, sync_publish=offer)
    return generate_key_pair(zone, algorithm, times, is_ksk=is_entry_point)


def signed(zones: Sequence[Zone], pairs: Sequence[ZoneKeyPair], now: float = NOW) -> list[Zone]:
    """The zones with these keys, as they are at `now`."""
    zones_to_sign = [replace(zone, validity_s=VALIDITY_S) for zone in zones]
    return SignedZones().sign(zones_to_sign, [pair.key for pair in pairs], now)


def signer(pairs: Sequence[ZoneKeyPair], now: float = NOW) -> Signer:
    """Return a server's signer for these keys."""
    return Signer(signing_functions(pairs), now)


def check_signatures(
    message: dns.message.Message, keys: dns.rrset.RRset, now: float = NOW
) -> dict[tuple[str, str], int]:
    """Validate each signed RRset of the answer and authority sections.

    Returns the number of signatures by owner and type, which is 0 for an unsigned RRset. Raises
    dns.dnssec.ValidationFailure.
    """
    signature_counts: dict[tuple[str, str], int] = {}
    for section in (message.answer, message.authority):
        for rrset in section:
            if rrset.rdtype == dns.rdatatype.RRSIG:
                continue
            signatures = message.get_rrset(
                section, rrset.name, rrset.rdclass, dns.rdatatype.RRSIG, rrset.rdtype
            )
            if signatures is not None:
                dns.dnssec.validate(rrset, signatures, {keys.name: keys}, now=now)
                assert signatures.ttl == rrset.ttl
            count = len(signatures) if signatures is not None else 0
            signature_counts[rrset.name.to_text(), dns.rdatatype.to_text(rrset.rdtype)] = count
    return signature_counts


def keys_of(answer: dns.message.Message, zone: str) -> dns.rrset.RRset:
    """The DNSKEY set of an answer."""
    origin = dns.name.from_text(zone)
    return answer.find_rrset(answer.answer, origin, dns.rdataclass.IN, dns.rdatatype.DNSKEY)
