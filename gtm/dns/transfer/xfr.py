# SPDX-License-Identifier: Apache-2.0
"""Builds the response messages for AXFR (RFC 5936) and IXFR (RFC 1995) over TCP. Pure.

Messages are generated lazily, so a transfer does not delay queries. gtm.dns.answer responds to unauthorized
and malformed requests.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import chain

from gtm.dns.answer import ResponderSettings
from gtm.dns.answer_table.table import AnswerTable, ZoneTable
from gtm.dns.dnssec.sign_zone import sign_whole_zone
from gtm.dns.dnssec.signer import Signer
from gtm.dns.geo.ranges import IPAddress
from gtm.dns.protocol.edns import Edns, opt_to_wire, read_edns
from gtm.dns.protocol.key_set import Signing
from gtm.dns.protocol.message import (
    AA,
    CLASS_IN,
    HEADER,
    QR,
    MalformedMessageError,
    MessageWriter,
    Question,
    Rrset,
    RRType,
    question_from_wire,
    records_from_wire,
)
from gtm.dns.protocol.tsig import TsigError, TsigSigner, tsig_from_wire, verify_tsig
from gtm.dns.transfer.flatten import zone_records
from gtm.dns.transfer.journal import ZoneJournals, serial_of

_MESSAGE_BYTES = 16000
"""The size at which a message ends. Compression pointers cannot reach beyond 16 KiB."""

_TRANSFER_TYPES = (b"\0\xfb", b"\0\xfc")


@dataclass(frozen=True, slots=True)
class _TransferRequest:
    """A valid transfer request. `ixfr_serial` is the client's serial for IXFR, or None for AXFR."""

    question: Question
    edns: Edns | None
    ixfr_serial: int | None


def transfer(
    query: bytes,
    client: IPAddress,
    table: AnswerTable,
    journal: ZoneJournals,
    *,
    now: float,
    secrets: ResponderSettings,
) -> Iterator[bytes] | None:
    """Return the response messages, or None if the query is not a permitted transfer request."""
    qname_end = query.find(b"\0", 12) + 1
    if not qname_end or query[qname_end : qname_end + 2] not in _TRANSFER_TYPES or query[2] & 0xF8:
        return None
    try:
        signed_query = tsig_from_wire(query)
        if (
            signed_query is not None
            and verify_tsig(signed_query, secrets.tsig_keys, now) is not TsigError.NOERROR
        ):
            return None
        request = _request_from_wire(
            query[:2] + signed_query.message_without_tsig[2:] if signed_query is not None else query
        )
    except MalformedMessageError:
        return None
    key = request.question.name.lower()
    zone = None if table.not_ready else table.zones.get(key)
    rules = zone.transfer if zone is not None else None
    if (
        zone is None
        or rules is None
        or not rules.allows(client, signed_query.key_name if signed_query is not None else b"")
    ):
        return None
    if zone.signing is not None and not _can_sign(zone.signing, secrets.signer):
        return None
    ixfr_records = (
        None
        if request.ixfr_serial is None
        else _ixfr_records(table, journal, key, request.ixfr_serial, client)
    )
    rrsets = (
        _axfr_records(table, zone, rules.locality, secrets.signer) if ixfr_records is None else ixfr_records
    )
    signer = (
        TsigSigner(secrets.tsig_keys[signed_query.key_name], signed_query.mac)
        if signed_query is not None
        else None
    )
    opt = opt_to_wire(request.edns, nsid=secrets.nsid) if request.edns is not None else b""

    def messages() -> Iterator[bytes]:
        yield from _messages(rrsets, request.question, query[:2], opt, signer, now)
        if ixfr_records is None or len(ixfr_records) > 1:
            journal.record_transfer(key, serial_of(table.soas[key]), client)

    return messages()


def _request_from_wire(message: bytes) -> _TransferRequest:
    """Parse a transfer request. Raises MalformedMessageError if it is malformed."""
    question = question_from_wire(message)
    counts = HEADER.unpack_from(message)
    records, end = records_from_wire(message, question.end_offset, sum(counts[3:]))
    edns = read_edns(records, "tcp")
    serials = [
        record.rdata[-20:-16] for record in records if record.rtype == RRType.SOA and len(record.rdata) > 21
    ]
    if counts[2] != 1 or question.qclass != CLASS_IN or end != len(message):
        raise MalformedMessageError("not a query with exactly one question")
    if edns is not None and (edns.options.error or edns.version):
        raise MalformedMessageError("invalid EDNS options")
    if question.qtype == RRType.AXFR:
        return _TransferRequest(question, edns, None)
    if len(serials) != 1:
        raise MalformedMessageError(
            "an IXFR query without the SOA record that the client has (RFC 1995 section 3)"
        )
    return _TransferRequest(question, edns, int.from_bytes(serials[0], "big"))


def _can_sign(signing: Signing, signer: Signer | None) -> bool:
    return signer is not None and all(key.dnskey in signer.keys for key in signing.keys)


def _axfr_records(
    table: AnswerTable, zone: ZoneTable, locality_index: int, signer: Signer | None
) -> Iterator[Rrset]:
    """Yield the whole zone between two SOA records, with RRSIG and NSEC records if it is signed."""
    soa = table.soas[zone.origin.lower()]
    records = chain((soa,), zone_records(table, zone, locality_index))
    if zone.signing is not None and signer is not None:
        yield from sign_whole_zone(zone, records, signer)
    else:
        yield from records
    yield soa


def _ixfr_records(
    table: AnswerTable, journal: ZoneJournals, zone_origin: bytes, client_serial: int, client: IPAddress
) -> Sequence[Rrset] | None:
    """Return the IXFR records, or only the SOA if the client is current (RFC 1995 section 2, RFC 1982).

    Return None if the changes are unknown or larger than the zone, or if the zone is signed.
    """
    soa = table.soas[zone_origin]
    if (client_serial - serial_of(soa)) & 0xFFFFFFFF < 0x80000000:
        return (soa,)
    zone = table.zones[zone_origin]
    if (
        zone.transfer
        and zone.transfer.node_serials
        and not journal.has_transferred(zone_origin, client_serial, client)
    ):
        return None  # another node may have sent it other records under that serial
    changes = journal.changes_since(zone_origin, client_serial)
    if changes is None or len(changes) > len(zone.nodes) + 8 or zone.signing is not None:
        return None
    return (soa, *changes, soa)


def _messages(
    rrsets: Iterable[Rrset],
    question: Question,
    message_id: bytes,
    first_message_opt: bytes,
    tsig: TsigSigner | None,
    now: float,
) -> Iterator[bytes]:
    """Pack RRsets into messages. Only the first has the question and OPT (RFC 5936 section 2.2)."""
    writer, count, is_first = MessageWriter(question), 0, True
    reserved_size = (tsig.signature_size if tsig is not None else 0) + len(first_message_opt)

    def finished() -> bytes:
        opt_wire = first_message_opt if is_first else b""
        HEADER.pack_into(
            writer.buffer, 0, int.from_bytes(message_id, "big"), QR | AA, is_first, count, 0, bool(opt_wire)
        )
        wire = bytes(writer.buffer) + opt_wire
        return wire if tsig is None else tsig.sign(wire, now)

    for rrset in rrsets:
        for rdata in rrset.rdatas:
            size = len(writer.buffer) + len(rrset.owner) + 10 + len(rdata) + reserved_size
            if count and (len(writer.buffer) > _MESSAGE_BYTES or size > 65535):
                yield finished()
                writer, count, is_first = MessageWriter(None), 0, False
            count += writer.rrset(Rrset(rrset.owner, rrset.rtype, rrset.ttl, (rdata,)))
    yield finished()
