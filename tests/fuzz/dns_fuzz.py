# SPDX-License-Identifier: Apache-2.0
"""Coverage-guided fuzzing of DNS by atheris (`pip install atheris`), run by hand or by `make fuzz`.

    python -m tests.fuzz.dns_fuzz answer|hot|zone|signed [SECONDS]

`answer`: any octets get a well-formed response or silence. `hot`: the workers' path gives one of the oracle's
responses, and keeps within its bounds. `zone`: any text is a zone or a list of faults, and a zone answers.
`signed`: any TSIG record, transfer query and PROXY header is judged, and no zone given away without its key.
A finding is printed with its input and written to a file `crash-…` in the present folder. Anything that takes
longer than 10 s or more than 1 GB is a finding, too.
"""

import contextlib
import importlib.util
import sys
import tempfile
from collections.abc import Callable
from dataclasses import replace
from ipaddress import ip_address
from pathlib import Path

if importlib.util.find_spec("atheris") is None:
    sys.exit("atheris is not installed: pip install atheris")

import atheris

with atheris.instrument_imports(include=["gtm"]):
    from gtm.dns.answer import ResponderSettings, answer
    from gtm.dns.cache.response_cache import CACHE_LIMIT, ResponseCache
    from gtm.dns.protocol.cookies import CookieSecrets
    from gtm.dns.protocol.message import MalformedMessageError
    from gtm.dns.protocol.proxy_protocol import read_proxy_header
    from gtm.dns.protocol.tsig import TsigKey, TsigSigner
    from gtm.dns.table import compile_table
    from gtm.dns.transfer.journal import ZoneJournals
    from gtm.dns.transfer.xfr import transfer
    from gtm.dns.transport.tls import pad_response
    from gtm.dns.zone import ZoneError, parse_zone
    from gtm.model.document import TransferPart

import dns.message

from tests.support.dns import ZONE, table

SECONDS = 60
CLIENT = ip_address("10.1.2.3")
NOW = 1_700_000_000
TABLE = table()
SECRETS = (
    ResponderSettings(),
    ResponderSettings(nsid=b"n", cookies=CookieSecrets((bytes(16),))),
    ResponderSettings(cookies=CookieSecrets((bytes(16),)), require_cookie=True, nocookie_size=600),
)
HEAD = "$TTL 60\n@ SOA ns admin 1 2 3 4 5\n@ NS ns\nns A 192.0.2.1\n"
NAMES = (
    "example.com", "web.shop.example.com", "x.wild.example.com", "x.dn.example.com", "loop1.example.com",
    "x.child.example.com", "big.example.com", "svc.example.com", "down.shop.example.com", "nope.test",
)  # fmt: skip
ASKED = [
    dns.message.make_query(name, rtype, use_edns=0).to_wire()
    for name in ("e.test", "a.e.test", "x.y.b.e.test")
    for rtype in ("A", "ANY", "NS", "HTTPS", "CNAME", "MX")
]


def seeds() -> list[bytes]:
    """Queries of every kind, and options as resolvers send them."""
    return [
        bytes((flags,)) + dns.message.make_query(name, rtype, use_edns=edns).to_wire()
        for name in NAMES
        for rtype in ("A", "AAAA", "SOA", "ANY", "HTTPS", "DS", "AXFR", "IXFR")
        for edns, flags in ((-1, 0), (0, 1), (0, 6))
    ]


def one_answer(data: bytes) -> None:
    """The first octet chooses transport and secrets; the rest is the query."""
    kind, query = (data[0], data[1:]) if data else (0, b"")
    transport = "tcp" if kind & 1 else "udp"
    wire = answer(query, CLIENT, TABLE, transport=transport, now=NOW, secrets=SECRETS[(kind >> 1) % 3])
    if wire is None:
        assert len(query) < 12 or query[2] & 0x80
        return
    assert wire[:2] == query[:2]
    assert wire[2] & 0x80
    assert len(wire) <= (1232 if transport == "udp" else 65535)
    dns.message.from_wire(wire)


HOT = [ResponseCache(TABLE, secrets, lambda _: 0) for secrets in SECRETS]


def one_hot(data: bytes) -> None:
    """Without the order within sets: the head, the question and the size of what comes are the oracle's."""
    kind, query = (data[0], data[1:]) if data else (0, b"")
    transport = "tcp" if kind & 1 else "udp"
    number = (kind >> 1) % 3
    hot = HOT[number]
    hot.now = NOW
    found = [hot.answer(query, str(CLIENT), transport) for _ in range(2)]
    expected = [
        answer(query, CLIENT, TABLE, transport=transport, now=NOW, draw=draw, secrets=SECRETS[number])
        for draw in range(10)
    ]
    for wire in found:
        assert (wire is None) == (expected[0] is None)
        assert wire is None or wire[:4] in {each[:4] for each in expected if each}
        assert wire is None or len(wire) in {len(each) for each in expected if each}
    assert sum(1 for _ in hot.counts()) < CACHE_LIMIT


def one_zone(data: bytes) -> None:
    """Text in two halves: the zone's, and that of a file that it may include."""
    text, _, included = data.decode("utf-8", "replace").partition("\0")
    try:
        zone = parse_zone(HEAD + text, "e.test", include=lambda _: included)
    except ZoneError as error:
        if not error.faults:
            raise
        return
    answers = compile_table([zone])
    for query in ASKED:
        wire = answer(query, CLIENT, answers)
        assert wire is not None
        dns.message.from_wire(wire)


KEY = TsigKey(b"\1k\0", "hmac-sha256", b"secret")
SIGNING = ResponderSettings(tsig_keys={KEY.name: KEY})
RULES = TransferPart.model_validate({"allow": [{"key": "k"}]})
GUARDED = compile_table([replace(parse_zone(ZONE, "example.com"), transfer=RULES)])
JOURNAL = ZoneJournals()
JOURNAL.record_table(GUARDED)


def one_signed(data: bytes) -> None:
    """The first octet chooses: as it is, signed by the key, or behind a PROXY header."""
    kind, query = (data[0] % 3, data[1:]) if data else (0, b"")
    if kind == 2:
        with contextlib.suppress(MalformedMessageError):
            read_proxy_header(query, str(CLIENT))
        return
    if kind == 1 and len(query) >= 12 and query[10:12] != b"\xff\xff":
        query = TsigSigner(KEY).sign(query, NOW)
    wire = answer(query, CLIENT, GUARDED, transport="tcp", now=NOW, secrets=SIGNING)
    if wire is not None and not wire[2] & 0x78:
        dns.message.from_wire(pad_response(query, wire), keyring=False)
    messages = transfer(query, CLIENT, GUARDED, JOURNAL, now=NOW, secrets=SIGNING)
    assert messages is None or kind == 1
    for message in messages or ():
        dns.message.from_wire(message, keyring=False)


TARGETS: dict[str, Callable[[bytes], None]] = {
    "answer": one_answer,
    "hot": one_hot,
    "zone": one_zone,
    "signed": one_signed,
}


def main() -> None:
    """Fuzz one target for a while; exits 0 when nothing was found."""
    if len(sys.argv) not in (2, 3) or sys.argv[1] not in TARGETS:
        sys.exit(f"usage: python -m tests.fuzz.dns_fuzz {'|'.join(TARGETS)} [SECONDS]")
    seconds = int(sys.argv[2]) if len(sys.argv) == 3 else SECONDS
    with tempfile.TemporaryDirectory() as corpus:
        first = [line.encode() for line in ZONE.splitlines()] if sys.argv[1] == "zone" else seeds()
        for number, seed in enumerate(first):
            (Path(corpus) / str(number)).write_bytes(seed)
        flags = [f"-max_total_time={seconds}", "-timeout=10", "-rss_limit_mb=1024", "-max_len=700"]
        atheris.Setup([sys.argv[0], *flags, corpus], TARGETS[sys.argv[1]])
        atheris.Fuzz()


if __name__ == "__main__":
    main()
