# SPDX-License-Identifier: Apache-2.0
"""Sends NOTIFY messages (RFC 1996) to secondaries when a zone changes, and retries on timeout."""

import asyncio
import secrets
import socket
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from ipaddress import ip_address

import structlog
from prometheus_client import CollectorRegistry, Counter

from gtm.dns.answer_table.table import AnswerTable
from gtm.dns.exchange import exchange
from gtm.dns.protocol.message import AA, CLASS_IN, HEADER, MessageWriter, Question, Rcode, Rrset, RRType
from gtm.dns.protocol.name import name_to_text
from gtm.dns.protocol.tsig import TsigKeys, TsigSigner
from gtm.dns.transfer.journal import ZoneJournals
from gtm.model.syntax.ip_prefix import is_address
from gtm.runtime.retry import Backoff
from gtm.runtime.waiting import cancel_and_wait

_NOTIFY = 4 << 11
_ATTEMPTS = 6
_FIRST_TIMEOUT_S, _LAST_TIMEOUT_S = 1.5, 48.0
"""Timeouts of the first and the last attempt. All attempts together take 63 to 95 seconds."""
_COALESCE_S = 1.0
"""Changes within this interval share one NOTIFY."""

_log = structlog.get_logger()

NotifyAddressAndKey = tuple[str, int, bytes]


class Notifier:
    """Notifies secondaries of changes in published tables, with TSIG if their rule names a key.

    Messages leave from one of `source_addresses`, because secondaries accept them only from their primaries.
    """

    def __init__(self, registry: CollectorRegistry, source_addresses: Sequence[str] = ()) -> None:
        self._sources = [ip_address(source) for source in source_addresses if is_address(source)]
        self._rejections: dict[tuple[bytes, NotifyAddressAndKey], str] = {}
        self._targets: dict[bytes, tuple[NotifyAddressAndKey, ...]] = {}
        self._journal = ZoneJournals()
        self._thread = ThreadPoolExecutor(1, "notify")
        self._keys: TsigKeys = {}
        self._tasks: dict[tuple[bytes, NotifyAddressAndKey], asyncio.Task[None]] = {}
        self._pending: set[tuple[bytes, NotifyAddressAndKey]] = set()
        self._soas: dict[bytes, Rrset] = {}
        self._notify_counter = Counter(
            "gtm_dns_notifies",
            "Zone change notifications to secondaries, by outcome.",
            ["outcome"],
            registry=registry,
        )

    async def on_table_published(self, table: AnswerTable, keys: TsigKeys) -> None:
        """Notify the secondaries of every zone whose records, or whose serial of this node, changed."""
        self._keys = keys
        changed = await self._changed_zones(table)
        rules = {
            zone_key: zone.transfer for zone_key, zone in table.zones.items() if zone.transfer is not None
        }
        self._targets = {zone_key: rule.notify for zone_key, rule in rules.items()}
        self._rejections = {
            (zone_key, target): text
            for (zone_key, target), text in self._rejections.items()
            if target in self._targets.get(zone_key, ())
        }
        for zone_key, rule in rules.items():
            if zone_key in changed or (
                rule.node_serials and self._soas.get(zone_key) != table.soas[zone_key]
            ):
                self._soas[zone_key] = table.soas[zone_key]
                for target in rule.notify:
                    self._start(zone_key, target)

    def repeat(self, zone_origin: bytes, secondary: tuple[str, int]) -> None:
        """Notify a secondary again, unless an earlier NOTIFY is still being retried."""
        for target in self._targets.get(zone_origin, ()):
            task = self._tasks.get((zone_origin, target))
            if target[:2] == secondary and zone_origin in self._soas and (task is None or task.done()):
                self._start(zone_origin, target)

    def rejection(self, zone_origin: bytes, secondary: tuple[str, int]) -> str:
        """Return why a secondary did not accept the zone's last NOTIFY, or ""."""
        targets = (target for target in self._targets.get(zone_origin, ()) if target[:2] == secondary)
        return next((self._rejections.get((zone_origin, target), "") for target in targets), "")

    def source_for(self, secondary: tuple[str, int]) -> str | None:
        """Return the local address for messages to `secondary`, or None to leave the choice to the kernel."""
        remote = ip_address(secondary[0])
        usable = [
            source
            for source in self._sources
            if source.version == remote.version and (remote.is_loopback or not source.is_loopback)
        ]
        if not usable or any(source.is_unspecified for source in usable):
            return None
        family = socket.AF_INET if remote.version == 4 else socket.AF_INET6
        with suppress(OSError), socket.socket(family, socket.SOCK_DGRAM) as probe:
            probe.connect(secondary)  # looks up the route, and sends nothing
            if (routed := ip_address(probe.getsockname()[0])) in usable:
                return str(routed)
        return str(usable[0])

    def _start(self, zone_origin: bytes, target: NotifyAddressAndKey) -> None:
        if (zone_origin, target) in self._pending:
            return  # the pending NOTIFY covers this change; restarting it could starve it
        task = self._tasks.get((zone_origin, target))
        if task is not None:
            task.cancel()
        self._pending.add((zone_origin, target))
        self._tasks[zone_origin, target] = asyncio.create_task(self._notify(zone_origin, target))

    async def _changed_zones(self, table: AnswerTable) -> frozenset[bytes]:
        """Return the changed zones. Comparing transferable zones is slow, so it runs in a thread."""
        if self._journal.has_zones() or any(zone.transfer is not None for zone in table.zones.values()):
            loop = asyncio.get_running_loop()
            return await loop.run_in_executor(self._thread, self._journal.record_table, table)
        return self._journal.record_table(table)

    async def close(self) -> None:
        await cancel_and_wait(*self._tasks.values())
        self._tasks = {}

    async def _notify(self, zone_origin: bytes, target: NotifyAddressAndKey) -> None:
        host, port, tsig_key_name = target
        await asyncio.sleep(_COALESCE_S)
        self._pending.discard((zone_origin, target))
        outcome, rejection = "unanswered", ""
        soa = self._soas[zone_origin]
        source = self.source_for((host, port))
        loop = asyncio.get_running_loop()
        timeouts = Backoff(_FIRST_TIMEOUT_S, _LAST_TIMEOUT_S, jitter_fraction=1 / 3)
        due = loop.time()
        for _attempt in range(_ATTEMPTS):
            # A closed port fails at once. Wait out the timeout, so that a restarting secondary is notified.
            await asyncio.sleep(max(0.0, due - loop.time()))
            wait_s = timeouts.next_s()
            due = loop.time() + wait_s
            try:
                async with asyncio.timeout(wait_s):
                    message = self._message(zone_origin, soa, tsig_key_name)
                    reply, _ = await exchange((host, port), message, transport="udp", source_address=source)
                rcode = reply[3] & 0xF
                outcome = "heard" if rcode == Rcode.NOERROR else f"rcode-{rcode}"
                if rcode != Rcode.NOERROR:
                    sender = f" from {source}" if source else ""
                    code = Rcode(rcode).name if rcode in set(Rcode) else f"RCODE{rcode}"
                    rejection = f"rejects NOTIFY{sender} with {code}"
                break
            except KeyError:
                outcome = "no-key"
                rejection = (
                    f"gets no NOTIFY, because dns.tsig_key_files lacks the key {name_to_text(tsig_key_name)}"
                )
                break
            except OSError:
                continue
        self._notify_counter.labels(outcome).inc()
        self._rejections[zone_origin, target] = rejection
        zone = name_to_text(zone_origin)
        if outcome == "heard":
            _log.info("dns_secondary_notified", zone=zone, server=f"{host}:{port}")
        else:
            _log.warning(
                "dns_secondary_not_notified", zone=zone, server=f"{host}:{port}", reason=rejection or outcome
            )

    def _message(self, zone_origin: bytes, soa: Rrset, tsig_key_name: bytes) -> bytes:
        """Build a NOTIFY with the SOA as a hint (section 3.7). Raises KeyError for an unknown TSIG key."""
        writer = MessageWriter(Question(zone_origin, RRType.SOA, CLASS_IN, zone_origin + b"\0\6\0\1", 0))
        writer.rrset(soa)
        HEADER.pack_into(writer.buffer, 0, secrets.randbelow(1 << 16), _NOTIFY | AA, 1, 1, 0, 0)
        message = bytes(writer.buffer)
        return TsigSigner(self._keys[tsig_key_name]).sign(message, time.time()) if tsig_key_name else message
