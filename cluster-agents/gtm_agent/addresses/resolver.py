# SPDX-License-Identifier: Apache-2.0
"""Resolves host names periodically. A name keeps its last addresses if resolution fails."""

import asyncio

import structlog

from gtm.monitor.checks.resolver import system_resolve

_log = structlog.get_logger()

RESOLVE_INTERVAL_S = 20.0
_TIMEOUT_S = 5.0


class CachingResolver:
    """Caches the addresses of each requested name."""

    def __init__(self) -> None:
        self._cache: dict[str, tuple[float, tuple[str, ...]]] = {}

    def restore(self, host: str, addresses: tuple[str, ...]) -> None:
        """Use the previous run's addresses until the name resolves."""
        self._cache.setdefault(host, (-RESOLVE_INTERVAL_S, addresses))

    async def addresses(self, host: str) -> tuple[str, ...]:
        """Return a name's sorted addresses, or the last known addresses if resolution fails."""
        loop = asyncio.get_running_loop()
        resolved_at, known_addresses = self._cache.get(host, (-RESOLVE_INTERVAL_S, ()))
        if loop.time() - resolved_at < RESOLVE_INTERVAL_S:
            return known_addresses
        try:
            async with asyncio.timeout(_TIMEOUT_S):
                addresses, problem = await asyncio.to_thread(system_resolve, host, known_addresses)
        except OSError as error:
            addresses, problem = (), str(error) or "name resolution timed out"
        known_addresses = tuple(sorted(set(addresses))) or known_addresses
        if problem or not addresses:
            _log.warning(
                "gateway_name_unresolved",
                host=host,
                held=known_addresses,
                reason=problem or "host name not found",
            )
        self._cache[host] = loop.time(), known_addresses
        return known_addresses
