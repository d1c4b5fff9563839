# SPDX-License-Identifier: Apache-2.0
"""Resolves external ALIAS targets in the background, using only the configured resolvers.

If a lookup fails, the target keeps its last known good addresses.
"""

import asyncio
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from ipaddress import ip_address

import structlog

from gtm.dns.answer_table.provenance import Outside
from gtm.dns.protocol.name import name_to_text
from gtm.dns.tools.client import DnsReply, QueryFailed, query
from gtm.model.errors import ConfigError
from gtm.model.ids import MonotonicTime
from gtm.runtime.retry import Backoff
from gtm.runtime.waiting import wait_for_event

MIN_REFRESH_S, MAX_REFRESH_S, RETRY_S = 1.0, 3600.0, 10.0
_MAX_ADDRESSES = 64

_log = structlog.get_logger()


@dataclass(slots=True)
class _AliasTarget:
    next_refresh_at: MonotonicTime = 0.0
    addresses: Outside | None = None
    error: str = ""
    backoff: Backoff = field(default_factory=lambda: Backoff(MIN_REFRESH_S, RETRY_S))


class AliasResolver:
    """Tracks the addresses of ALIAS targets. `addresses` is replaced on every change."""

    def __init__(self, resolvers: Sequence[tuple[str, int]], timeout_s: float = 3.0) -> None:
        self._resolvers = tuple(resolvers)
        self._timeout_s = timeout_s
        self._targets: dict[bytes, _AliasTarget] = {}
        self._wakeup = asyncio.Event()
        self.addresses: Mapping[bytes, Outside] = {}

    @property
    def errors(self) -> tuple[str, ...]:
        """An error message for each target that currently fails to resolve."""
        return tuple(
            f"ALIAS {name_to_text(name)}: {target.error}"
            for name, target in sorted(self._targets.items())
            if target.error
        )

    def set_targets(self, names: Iterable[bytes]) -> None:
        """Set the lower-case names to resolve. Without resolvers, nothing is resolved."""
        target_names = frozenset(names) if self._resolvers else frozenset[bytes]()
        if target_names == self._targets.keys():
            return
        self._targets = {name: self._targets.get(name) or _AliasTarget() for name in target_names}
        self._wakeup.set()

    async def run(self, on_change: Callable[[], None]) -> None:
        """Refresh targets until cancelled, and call `on_change` whenever the addresses change."""
        loop = asyncio.get_running_loop()
        while True:
            self._wakeup.clear()
            now = loop.time()
            due = [(name, target) for name, target in self._targets.items() if target.next_refresh_at <= now]
            await asyncio.gather(*(self._resolve(name, target) for name, target in due))
            addresses = {
                name: target.addresses for name, target in sorted(self._targets.items()) if target.addresses
            }
            if addresses != self.addresses:
                self.addresses = addresses
                on_change()
            next_due = min((target.next_refresh_at for target in self._targets.values()), default=None)
            await wait_for_event(self._wakeup, None if next_due is None else next_due - loop.time())

    async def _resolve(self, name: bytes, target: _AliasTarget) -> None:
        """Resolve A and AAAA. Keep the previous result unless both lookups succeed."""
        loop = asyncio.get_running_loop()
        try:
            v4, v6 = await asyncio.gather(self._query(name, "A"), self._query(name, "AAAA"))
        except (QueryFailed, ConfigError) as error:
            if not target.error:
                _log.warning("alias_target_unresolved", target=name_to_text(name), reason=str(error))
            target.error = str(error)
            target.next_refresh_at = loop.time() + target.backoff.next_s()
            return
        ttls = [record.ttl_s for reply in (v4, v6) for record in (*reply.answer, *reply.authority)]
        ttl_s = min(max(float(min(ttls, default=0)), MIN_REFRESH_S), MAX_REFRESH_S)
        addresses = Outside(int(ttl_s), _addresses(v4, "A"), _addresses(v6, "AAAA"))
        if target.addresses is None or _has_resolution_changed(target.addresses, addresses):
            target.addresses = addresses
        target.next_refresh_at = loop.time() + ttl_s
        target.error = ""
        target.backoff.reset()

    async def _query(self, name: bytes, rtype: str) -> DnsReply:
        """Return the first NOERROR response from the resolvers. Raises QueryFailed."""
        reasons = []
        for resolver in self._resolvers:
            try:
                reply = await query(
                    resolver, name_to_text(name), rtype, timeout_s=self._timeout_s, recursion_desired=True
                )
            except QueryFailed as error:
                reasons.append(str(error))
                continue
            if reply.rcode == "NOERROR":
                return reply
            reasons.append(f"{resolver[0]}:{resolver[1]}: {reply.rcode}")
        raise QueryFailed("; ".join(reasons))


def _has_resolution_changed(old_addresses: Outside, new_addresses: Outside) -> bool:
    """Return whether the addresses changed, or the TTL changed by more than a factor of two."""
    return (
        old_addresses[1:] != new_addresses[1:]
        or not old_addresses.ttl / 2 <= new_addresses.ttl <= old_addresses.ttl * 2
    )


def _addresses(reply: DnsReply, rtype: str) -> tuple[bytes, ...]:
    """Return sorted addresses, so that round-robin order does not count as a change."""
    addresses = {ip_address(record.data).packed for record in reply.answer if record.type == rtype}
    return tuple(sorted(addresses)[:_MAX_ADDRESSES])
