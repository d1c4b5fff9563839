# SPDX-License-Identifier: Apache-2.0
"""Zone transfers that dnspython receives, as a secondary does."""

import time
from collections.abc import Iterable, Mapping
from dataclasses import replace

import dns.message
import dns.name
import dns.rdatatype
import dns.tsig
import dns.xfr
import dns.zone

from gtm.dns.answer import ResponderSettings
from gtm.dns.answer_table.table import AnswerTable
from gtm.dns.table import compile_table
from gtm.dns.transfer.journal import ZoneJournals
from gtm.dns.transfer.xfr import transfer
from gtm.dns.zone import Zone, parse_zone
from gtm.model.document import TransferPart
from gtm.model.plan import RoutingPlan
from tests.support.dns import CLIENT, CLIENT_MAP

ORIGIN = dns.name.from_text("example.com.")
ALLOW_ALL = TransferPart.model_validate({"allow": [{"address": "0.0.0.0/0"}]})


def zone_of(text: str, rules: TransferPart | None = ALLOW_ALL, *, derived: bool = True) -> Zone:
    """A zone that may be transferred."""
    return replace(parse_zone(text, "example.com"), transfer=rules, serial_derived=derived)


def worker_table(
    text: str, plan: RoutingPlan | None, serial: int, rules: TransferPart | None = ALLOW_ALL
) -> AnswerTable:
    """Return the table after serialization, as a worker receives it."""
    table = compile_table([zone_of(text, rules)], plan, CLIENT_MAP, serial=serial)
    return AnswerTable.from_bytes(table.to_bytes())


def transfer_into(
    secondary_zone: dns.zone.Zone,
    answers: AnswerTable,
    journal: ZoneJournals,
    *,
    serial: int | None = None,
    key: dns.tsig.Key | None = None,
    secrets: ResponderSettings | None = None,
) -> int | None:
    """Update a secondary's zone. Return the number of records sent, or None if the transfer is refused."""
    query, requested_serial = dns.xfr.make_query(
        secondary_zone, serial=serial, keyring=key, keyalgorithm=key.algorithm if key else ""
    )
    wire = query.to_wire()
    messages = transfer(
        wire, CLIENT, answers, journal, now=time.time(), secrets=secrets or ResponderSettings()
    )
    if messages is None:
        return None
    count, context = 0, None
    with dns.xfr.Inbound(
        secondary_zone,
        dns.rdatatype.IXFR if requested_serial is not None else dns.rdatatype.AXFR,
        requested_serial,
    ) as inbound:
        done = False
        for number, message in enumerate(messages):
            assert not done, "a message follows the end of the transfer"
            assert len(message) <= 65535
            parsed = dns.message.from_wire(
                message, keyring=query.keyring, request_mac=query.mac, xfr=True,
                tsig_ctx=context, multi=bool(number) or key is not None, one_rr_per_rrset=True,
            )  # fmt: skip
            context = parsed.tsig_ctx
            assert parsed.had_tsig == (key is not None)
            count += sum(len(rrset) for rrset in parsed.answer)
            done = inbound.process_message(parsed)
        assert done, "the transfer has no end"
    return count


def content(secondary_zone: dns.zone.Zone) -> dict[str, set[str]]:
    """Records by owner and type."""
    return {
        f"{name} {dns.rdatatype.to_text(rdataset.rdtype)} {rdataset.ttl}": {
            rdata.to_text() for rdata in rdataset
        }
        for name, rdataset in secondary_zone.iterate_rdatasets()
    }


def fresh() -> dns.zone.Zone:
    """Return a secondary's empty zone."""
    return dns.zone.Zone(ORIGIN, relativize=False)


def of_type(records: Mapping[str, Iterable[str]], name: str, rtype: str) -> set[str]:
    """Return the records of one RRset, whatever its TTL."""
    return {
        record for key, rrset in records.items() if key.startswith(f"{name} {rtype} ") for record in rrset
    }
