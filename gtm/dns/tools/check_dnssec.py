# SPDX-License-Identifier: Apache-2.0
"""Validates a signed zone as a resolver would, from the parent's DS to answers and denials.

dnspython verifies the signatures, independently of gtm's signer. Only the given servers are queried.
"""

import time
import warnings
from collections.abc import Callable, Iterable
from dataclasses import dataclass

import dns.exception
import dns.message
import dns.name
import dns.rdata
import dns.rdatatype
import dns.rrset

from gtm.dns.tools.check_zone import ZoneFindingLevel
from gtm.dns.tools.parent_ds import DnsServerAddress, ParentDsRecords, answer_rrset, query_with_dnssec
from gtm.model.ids import UnixTimeWholeSeconds

with warnings.catch_warnings():
    # dnspython imports the DSA classes, which cryptography 51 deprecates. Users cannot act on that warning.
    warnings.filterwarnings("ignore", "DSA is deprecated")
    import dns.dnssec

EXPIRY_WARNING_S = 2 * 86400
"""A signature this close to expiry is overdue for renewal."""

_NONEXISTENT_LABEL = "gtm-check-does-not-exist"
_DENIALS = (dns.rdatatype.NSEC, dns.rdatatype.NSEC3)
ZoneFindingCallback = Callable[[ZoneFindingLevel, str], None]


@dataclass(slots=True)
class _DnssecValidator:
    """One server's zone, its DNSKEY RRset and the earliest signature expiry."""

    server: DnsServerAddress
    origin: dns.name.Name
    dnskeys: dns.rrset.RRset
    report_finding: ZoneFindingCallback
    earliest_expiration: UnixTimeWholeSeconds

    def validate_message(self, message: dns.message.Message, finding_prefix: str) -> None:
        """Validate every RRset in the answer and authority sections."""
        for section in (message.answer, message.authority):
            for rrset in section:
                if rrset.rdtype == dns.rdatatype.RRSIG:
                    continue
                signatures = message.get_rrset(
                    section, rrset.name, rrset.rdclass, dns.rdatatype.RRSIG, rrset.rdtype
                )
                rrset_label = f"{finding_prefix}: {rrset.name} {dns.rdatatype.to_text(rrset.rdtype)}"
                if signatures is None:
                    self.report_finding(
                        ZoneFindingLevel.FAULT, f"{rrset_label} has no signature; validators reject it"
                    )
                else:
                    self.validate(rrset, signatures, self.dnskeys, rrset_label)

    def validate(
        self, rrset: dns.rrset.RRset, signatures: dns.rrset.RRset, dnskeys: dns.rrset.RRset, rrset_label: str
    ) -> None:
        try:
            dns.dnssec.validate(rrset, signatures, {self.origin: dnskeys})
        except dns.exception.DNSException as error:
            self.report_finding(ZoneFindingLevel.FAULT, f"{rrset_label}: validators reject it: {error}")
        self.earliest_expiration = min(
            self.earliest_expiration, *(int(signature.expiration) for signature in signatures)
        )

    async def check_denial(self, name: dns.name.Name, rtype: dns.rdatatype.RdataType) -> None:
        """Check that nonexistent data has a signed and consistent denial of existence."""
        reply = await query_with_dnssec(self.server, name, rtype)
        finding_prefix = f"denial of {name} {dns.rdatatype.to_text(rtype)}"
        proofs = [rrset for rrset in reply.authority if rrset.rdtype in _DENIALS]
        if not proofs:
            self.report_finding(
                ZoneFindingLevel.FAULT, f"{finding_prefix} has no NSEC or NSEC3 record; validators reject it"
            )
        if any(rrset.name == name and _bitmap_has_type(rrset, rtype) for rrset in proofs):
            self.report_finding(
                ZoneFindingLevel.FAULT,
                f"{finding_prefix}: its NSEC record lists the type; validators reject it",
            )
        self.validate_message(reply, finding_prefix)


def _bitmap_has_type(rrset: dns.rrset.RRset, rtype: dns.rdatatype.RdataType) -> bool:
    """Return whether the NSEC type bitmap contains the type."""
    return dns.rdatatype.to_text(rtype) in rrset[0].to_text().split()[1:]


async def check_signed(
    server: DnsServerAddress,
    zone: str,
    parent_ds: ParentDsRecords | None,
    report_finding: ZoneFindingCallback,
) -> None:
    """Validate one server's zone. If `parent_ds` is None, trust the zone's own keys.

    Raises QueryFailed if the server does not respond.
    """
    origin = dns.name.from_text(zone)
    reply = await query_with_dnssec(server, origin, dns.rdatatype.DNSKEY)
    keys = answer_rrset(reply, origin, dns.rdatatype.DNSKEY)
    ds_records = (
        frozenset[bytes]().union(*parent_ds.ds_by_server.values()) if parent_ds is not None else frozenset()
    )
    if keys is None:
        if ds_records:
            report_finding(
                ZoneFindingLevel.FAULT,
                "the parent has a DS, but the zone has no keys; validators reject the zone",
            )
        return
    signatures = reply.get_rrset(
        reply.answer, origin, keys.rdclass, dns.rdatatype.RRSIG, dns.rdatatype.DNSKEY
    )
    if signatures is None:
        report_finding(
            ZoneFindingLevel.FAULT, "the DNSKEY RRset has no signature; validators reject the zone"
        )
        return
    validator = _DnssecValidator(server, origin, keys, report_finding, 1 << 62)
    trusted_keys = _keys_matching_ds(origin, keys, ds_records)
    if parent_ds is not None and not ds_records:
        report_finding(
            ZoneFindingLevel.NOTE,
            "is signed, but its parent has no DS, so resolvers do not validate it: "
            f"gtm dns ds {zone} --keys DIR",
        )
    elif ds_records and not trusted_keys:
        report_finding(
            ZoneFindingLevel.FAULT,
            "no DS of the parent matches a key of the zone; validators reject the zone",
        )
        return
    validator.validate(keys, signatures, trusted_keys or keys, "DNSKEY")
    for rtype in (dns.rdatatype.SOA, dns.rdatatype.NS):
        validator.validate_message(
            await query_with_dnssec(server, origin, rtype), dns.rdatatype.to_text(rtype)
        )
    await validator.check_denial(dns.name.from_text(_NONEXISTENT_LABEL, origin), dns.rdatatype.A)
    await validator.check_denial(origin, dns.rdatatype.RdataType(1000))
    remaining_s = validator.earliest_expiration - time.time()
    if 0 < remaining_s < EXPIRY_WARNING_S:
        report_finding(
            ZoneFindingLevel.WARNING,
            f"a signature expires within {remaining_s / 3600:.0f} h; check that it is being renewed",
        )


def _keys_matching_ds(
    origin: dns.name.Name, dnskeys: dns.rrset.RRset, ds_rdatas: Iterable[bytes]
) -> dns.rrset.RRset | None:
    """Return the keys that match one of the parent's DS records."""
    parent_ds = set(ds_rdatas)
    matching_keys: list[dns.rdata.Rdata] = []
    for key in dnskeys:
        ds_records = [dns.dnssec.make_ds(origin, key, digest) for digest in ("SHA256", "SHA384")]
        matching_keys += [key for ds in ds_records if (ds.to_wire() or b"") in parent_ds]
    return dns.rrset.from_rdata_list(origin, dnskeys.ttl, matching_keys) if matching_keys else None
