# SPDX-License-Identifier: Apache-2.0
"""Unbound, delv and ldns validate signed zones, also during a key rollover.

The validators use the real clock, so the tests simulate time by moving the keys' timestamps back.
"""

import asyncio
import os
import signal
import subprocess
import time
from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass, fields, replace
from pathlib import Path

import dns.asyncquery
import dns.flags
import dns.message
import dns.rdatatype
import pytest

from gtm.dns.answer_table.table import AnswerTable
from gtm.dns.config import OnlineSigningOptions, ServerOptions
from gtm.dns.dnssec.key_dir import KeyDirectory, write_keys
from gtm.dns.dnssec.key_rollover import RolloverStage, rollover_state
from gtm.dns.dnssec.key_timing import KeyTimes, key_sets
from gtm.dns.dnssec.keyfile import ZoneKeyPair, generate_key_pair, with_times
from gtm.dns.dnssec.records import Algorithm
from gtm.dns.protocol.name import name_from_text
from gtm.dns.supervisor.standalone import serve_zones
from tests.conformance.peers import Unbound, installed, unbound
from tests.support.command import Command
from tests.support.ports import free_port

pytestmark = [
    pytest.mark.integration,
    pytest.mark.skipif(not installed("unbound"), reason="needs unbound (.ci/setup servers)"),
    pytest.mark.skipif(not installed("delv"), reason="needs delv (.ci/setup servers)"),
    pytest.mark.skipif(not installed("drill"), reason="needs drill (.ci/setup servers)"),
]

HEAD = "$TTL 3600\n@ SOA ns1 h 1 3600 600 604800 3600\n@ NS ns1\nns1 A 127.0.0.1\n"
PARENT = HEAD + "shop NS ns1.shop\nns1.shop A 127.0.0.1\nplain NS ns1.plain\nns1.plain A 127.0.0.1\n"
SHOP = HEAD + """\
www A 192.0.2.1
www A 192.0.2.2
alias CNAME www
*.wild TXT "any"
old DNAME new
x.new A 192.0.2.3
svc HTTPS 1 . alpn=h2
""" + "".join(f"n{number} A 192.0.2.{number}\n" for number in range(1, 60))  # fmt: skip
ZONES = {"corp": PARENT, "shop.corp": SHOP, "plain.corp": HEAD + "www A 192.0.2.9\n"}
ASKED = [
    ("www.shop.corp", "A", True), ("alias.shop.corp", "A", True), ("a.b.wild.shop.corp", "TXT", True),
    ("x.old.shop.corp", "A", True), ("svc.shop.corp", "HTTPS", True), ("www.shop.corp", "AAAA", True),
    ("none.shop.corp", "A", True), ("shop.corp", "DNSKEY", True), ("shop.corp", "DS", True),
    ("www.plain.corp", "A", False), ("none.plain.corp", "A", False),
]  # fmt: skip


@dataclass
class World:
    """A server with a parent zone, a signed and an unsigned child zone, their keys and the `gtm` command."""

    port: int
    folder: Path
    gtm: Command

    @property
    def keys(self) -> Path:
        return self.folder / "keys"

    def pairs(self, zone: str) -> list[ZoneKeyPair]:
        owner = name_from_text(zone + ".")
        return [pair for pair in KeyDirectory(self.keys).read().key_pairs if pair.key.zone == owner]

    async def run(self, *words: str, code: int = 0) -> str:
        ran = await self.gtm("dns", *words, "--keys", str(self.keys))
        assert ran.code == code, ran
        return ran.out

    async def ask(self, port: int, name: str, rtype: str) -> dns.message.Message:
        query = dns.message.make_query(name, rtype, want_dnssec=True)
        found, _ = await dns.asyncquery.udp_with_fallback(query, "127.0.0.1", 20, port)
        return found

    async def reload(self) -> None:
        """Reload the server, and wait until it serves the current DNSKEY and DS records."""
        os.kill(os.getpid(), signal.SIGHUP)
        wanted = {zone: key_sets([pair.key for pair in self.pairs(zone)], time.time()) for zone in ZONES}
        async with asyncio.timeout(60):
            while True:
                shown = [
                    sorted(found.to_wire() for found in rrset)
                    for zone in ("corp", "shop.corp")
                    for rrset in (await self.ask(self.port, zone, "DNSKEY")).answer[:1]
                ]
                served = (await self.ask(self.port, "shop.corp", "DS")).answer[:1]
                text = [found.to_text().upper() for rrset in served for found in rrset]
                written = [
                    line.split(" DS ")[1].strip() for line in self.parent().splitlines() if " DS " in line
                ]
                if (
                    shown == [sorted(wanted[zone].dnskey_rdatas) for zone in ("corp", "shop.corp")]
                    and text == written
                ):
                    return

    def parent(self) -> str:
        return (self.folder / "corp").read_text()

    async def vouch(self) -> None:
        """Add the child's DS records to the parent zone."""
        records = [line for line in (await self.run("ds", "shop.corp")).splitlines() if " DS " in line]
        assert records
        (self.folder / "corp").write_text(PARENT + "".join(f"{line}\n" for line in records))
        await self.reload()

    async def pass_time(self, seconds: int) -> None:
        """Move the timestamps of all keys back by `seconds`."""
        for zone in ("corp", "shop.corp"):
            write_keys(
                self.keys,
                [with_times(pair, older(pair.key.times, seconds)) for pair in self.pairs(zone)],
                3600,
            )
        await self.reload()


def older(times: KeyTimes, seconds: int) -> KeyTimes:
    names = [field.name for field in fields(times)]
    was = {name: getattr(times, name) for name in names}
    return replace(times, **{name: at - seconds for name, at in was.items() if at is not None})


@pytest.fixture
async def world(tmp_path: Path) -> AsyncIterator[World]:
    for zone, text in ZONES.items():
        (tmp_path / zone).write_text(text)
    found = World(free_port(), tmp_path, Command(tmp_path))
    await found.run("keys", "generate", "corp")
    await found.run("keys", "generate", "shop.corp", "--longest-ttl", "1h")
    ready: asyncio.Future[AnswerTable] = asyncio.get_running_loop().create_future()
    serving = asyncio.create_task(
        serve_zones(
            {zone: tmp_path / zone for zone in ZONES},
            [("127.0.0.1", found.port)],
            1,
            state_dir=tmp_path / "state",
            on_ready=ready.set_result,
            options=ServerOptions(dnssec=OnlineSigningOptions(keys=str(found.keys))),
        )
    )
    await asyncio.wait((serving, ready), return_when=asyncio.FIRST_COMPLETED)
    yield found
    os.kill(os.getpid(), signal.SIGTERM)
    await serving


async def all_validate(world: World, resolver: Unbound) -> None:
    for name, rtype, secure in ASKED:
        reply = await world.ask(resolver.port, name, rtype)
        assert reply.rcode() in (0, 3), (
            f"{name} {rtype}: {(resolver.config.parent / 'unbound.log').read_text()[-3000:]}"
        )
        assert bool(reply.flags & dns.flags.AD) == secure, f"{name} {rtype}"


def tools_validate(world: World) -> None:
    """Validate with delv and drill, using the parent's key as the trust anchor."""
    key = world.pairs("corp")[0].key
    record = next(world.keys.glob("Kcorp*.key")).read_text().splitlines()[-1]
    anchor, drill_anchor = world.folder / "anchor", world.folder / "drill.key"
    flags, protocol, algorithm, public = record.split()[4:8]
    anchor.write_text(f'trust-anchors {{ corp. static-key {flags} {protocol} {algorithm} "{public}"; }};\n')
    drill_anchor.write_text(record + "\n")
    assert key.is_ksk
    for name, rtype, secure in ASKED:
        told = run("delv", "@127.0.0.1", "-p", str(world.port), "-a", str(anchor), "+root=corp", name, rtype)
        assert ("fully validated" if secure else "unsigned answer") in told or "negative response" in told, (
            told
        )
    told = run(
        "drill", "-D", "-S", "-k", str(drill_anchor), "-p", str(world.port), "@127.0.0.1", "www.shop.corp"
    )
    assert "Chase successful" in told, told


def run(program: str, *words: str) -> str:
    ran = subprocess.run(
        [installed(program) or program, *words], capture_output=True, text=True, timeout=60, check=False
    )
    return ran.stdout + ran.stderr


async def test_resolvers_validate_through_a_whole_rollover(world: World, tmp_path: Path) -> None:
    await world.pass_time(3 * 86400)
    await world.vouch()
    anchor = next(world.keys.glob("Kcorp*.key")).read_text().splitlines()[-1]
    folder = tmp_path / "unbound"
    folder.mkdir()
    fresh = iter(range(1, 60))
    with unbound(world.port, list(ZONES), anchor, folder) as resolver:
        await all_validate(world, resolver)
        tools_validate(world)
        await world.run("keys", "roll", "shop.corp", "--longest-ttl", "1h")
        assert (
            "under way"
            in (await world.gtm("dns", "keys", "roll", "shop.corp", "--keys", str(world.keys))).err
        )
        seen: list[RolloverStage] = []
        while True:
            now = time.time()
            keys = [pair.key for pair in world.pairs("shop.corp")]
            standing = rollover_state(keys, now, is_ksk=True)
            seen.append(standing.stage)
            if standing.stage is RolloverStage.NONE:
                break
            if standing.stage is RolloverStage.OFFERED:
                assert "waits for the parent" in await world.run(*advance(world), code=1)
                await world.vouch()
                resolver.forget()
                assert "old DS" in await world.run(*advance(world))
                continue
            next_at = min(at for key in keys for at in key.times.all() if at > now)
            await world.pass_time(int(next_at - now) - 60)
            resolver.forget()
            await all_validate(world, resolver)  # fills its caches a minute before the change
            await world.pass_time(61)
            for _ in range(3):
                reply = await world.ask(resolver.port, f"n{next(fresh)}.shop.corp", "A")
                assert reply.flags & dns.flags.AD, f"{standing}: what is cached and what is new don't fit"
        assert seen == [
            RolloverStage.SPREADING,
            RolloverStage.SPREADING,
            RolloverStage.OFFERED,
            RolloverStage.SETTLING,
            RolloverStage.NONE,
        ]
        resolver.forget()
        await all_validate(world, resolver)
    tools_validate(world)
    assert len((await world.ask(world.port, "shop.corp", "DNSKEY")).answer[0]) == 1


def advance(world: World) -> Sequence[str]:
    return "keys", "advance", "shop.corp", "--parent", f"127.0.0.1:{world.port}", "--longest-ttl", "1h"


@pytest.mark.skipif(not installed("ldns-verify-zone"), reason="needs ldnsutils (.ci/setup servers)")
async def test_a_signed_export_passes_ldns_verify_zone(world: World) -> None:
    """The export is for secondaries that cannot sign. ldns checks every signature and the NSEC chain."""
    words = ("export", "shop.corp", "--zone", f"shop.corp={world.folder / 'shop.corp'}")
    ran = await world.gtm("dns", *words, "--dnssec-keys", str(world.keys))
    file = world.folder / "exported"
    file.write_text(ran.out)
    assert "Zone is verified and complete" in run("ldns-verify-zone", str(file)), ran.out
    damaged = world.folder / "damaged"
    damaged.write_text(ran.out.replace("192.0.2.59", "192.0.2.99"))
    assert "Bogus" in run("ldns-verify-zone", str(damaged))


async def test_dns_check_reports_a_missing_or_mismatched_ds_record(world: World) -> None:
    server = f"127.0.0.1:{world.port}"
    words = ("dns", "check", "--server", server, "--origin", "shop.corp", "-o", "json")
    parent = ("--parent", server)
    alone, unknown = await world.gtm(*words), await world.gtm(*words, *parent)
    assert "validat" not in alone.out
    assert "its parent has no DS" in unknown.out
    await world.pass_time(3 * 86400)
    await world.vouch()
    assert "validat" not in (await world.gtm(*words, *parent)).out
    pair = world.pairs("shop.corp")[0]
    other = generate_key_pair("shop.corp", Algorithm.ED25519, pair.key.times, is_ksk=True)
    write_keys(world.keys, [other, with_times(pair, replace(pair.key.times, inactive=1, delete=1))], 3600)
    await world.reload()
    stolen = await world.gtm(*words, *parent)
    assert stolen.code == 2
    assert "no DS of the parent matches a key of the zone" in stolen.out
