# SPDX-License-Identifier: Apache-2.0
"""Resolves the host names of targets again and again, with the system's resolver."""

import asyncio
import socket
import threading
from collections.abc import Callable, Iterable
from concurrent.futures import Future
from typing import NamedTuple

from gtm.model.syntax.ip_prefix import is_address
from gtm.monitor.checks.local_errors import NO_SUCH_NAME, RESOLVER_FAILED, unexpected_errors_are_local
from gtm.monitor.checks.target import LocalCheckError
from gtm.runtime.retry import Backoff

RESOLVE_EVERY_S = 10.0
RESOLVE_TIMEOUT_S = 5.0
MAX_ADDRESSES = 32
"""The most addresses of each family that are checked for one name."""
_SLOTS, _SLOT_S = 16, 0.25
"""A lookup holds one of a few slots, but only briefly, so that slow names do not block the others."""
_FAMILIES = {socket.AF_INET: "IPv4", socket.AF_INET6: "IPv6"}

BlockingHostLookup = Callable[[str], list[str]]
"""Blocks, and returns a name's addresses, or an empty list if it has none. Raises OSError if unsure."""


class HostResolution(NamedTuple):
    """A name's addresses. With an `error`, some or all of them are the last known addresses."""

    addresses: tuple[str, ...] = ()
    error: str = ""


def system_lookup(hostname: str) -> list[str]:
    """Look a name up with getaddrinfo. An empty result is confirmed for each address family."""
    return _getaddrinfo(hostname) or [
        address for family in _FAMILIES for address in _getaddrinfo(hostname, family)
    ]


def system_resolve(hostname: str, known_addresses: tuple[str, ...]) -> HostResolution:
    """Look a name up again.

    A family whose lookup fails keeps its `known_addresses`. Blocks; raises OSError.

    A lookup of both families hides the failure of one, so a family that has disappeared is looked up alone.
    Always doing that would bypass /etc/hosts, and could mix the addresses of two search domains.
    """
    addresses = system_lookup(hostname)
    error = ""
    for family, family_name in _FAMILIES.items():
        last_known = _of_family(known_addresses, family)
        if addresses and last_known and not _of_family(addresses, family):
            try:
                addresses += _getaddrinfo(hostname, family)
            except OSError:
                addresses += last_known
                error = f"{RESOLVER_FAILED} for {family_name}"
    return HostResolution(tuple(addresses), error)


def _getaddrinfo(hostname: str, socket_family: int = socket.AF_UNSPEC) -> list[str]:
    try:
        return [
            str(entry[4][0])
            for entry in socket.getaddrinfo(hostname, None, socket_family, socket.SOCK_STREAM)
        ]
    except UnicodeError:
        return []
    except socket.gaierror as error:
        if error.errno not in NO_SUCH_NAME:
            raise
        # Without a free file descriptor, glibc reports that the name does not exist. This raises then.
        socket.socket().close()
        return []


class Resolver:
    """Runs each lookup in a daemon thread, so that a hanging lookup blocks neither a pool nor the exit.

    It uses the system's resolver unless `lookup` replaces it.
    """

    def __init__(self, lookup: BlockingHostLookup | None = None) -> None:
        self._lookup = lookup
        self._slots = asyncio.Semaphore(_SLOTS)

    async def watch(
        self,
        hostname: str,
        on_resolution: Callable[[HostResolution], None],
        known_addresses: Iterable[str] = (),
    ) -> None:
        """Report the result of each lookup until cancelled. `known_addresses` lists the addresses so far."""
        backoff = Backoff(first_delay_s=RESOLVE_EVERY_S / 10, max_delay_s=RESOLVE_EVERY_S)
        known_addresses = _limit_per_family(filter(is_address, known_addresses))
        was_missing = False
        while True:
            async with self._slots:
                lookup = asyncio.wrap_future(self._start(hostname, known_addresses))
                await asyncio.wait([lookup], timeout=_SLOT_S)
            if not lookup.done() and not (await asyncio.wait([lookup], timeout=RESOLVE_TIMEOUT_S))[0]:
                on_resolution(HostResolution(known_addresses, "name resolution timed out"))
            addresses, error = await lookup
            is_missing = not addresses and not error
            if was_missing or not is_missing:  # one negative answer is not enough
                known_addresses = _limit_per_family(addresses)
                on_resolution(HostResolution(known_addresses, error))
            was_missing = is_missing
            if addresses and not error:
                backoff.reset()
                await asyncio.sleep(RESOLVE_EVERY_S)
            else:
                await backoff.wait()

    async def lookup(self, hostname: str) -> list[str] | None:
        """Look a name up once. Returns None if the resolver fails."""
        resolution = await asyncio.wrap_future(self._start(hostname, ()))
        return None if resolution.error else list(resolution.addresses)

    def _start(self, hostname: str, known_addresses: tuple[str, ...]) -> Future[HostResolution]:
        result: Future[HostResolution] = Future()
        result.set_running_or_notify_cancel()

        def run() -> None:
            result.set_result(self._resolve(hostname, known_addresses))

        try:
            threading.Thread(target=run, name=f"resolve {hostname}", daemon=True).start()
        except RuntimeError:  # the process may start no more threads
            result.set_result(HostResolution(known_addresses, RESOLVER_FAILED))
        return result

    def _resolve(self, hostname: str, known_addresses: tuple[str, ...]) -> HostResolution:
        try:
            with unexpected_errors_are_local(OSError):
                return (
                    HostResolution(tuple(self._lookup(hostname)))
                    if self._lookup
                    else system_resolve(hostname, known_addresses)
                )
        except OSError:
            return HostResolution(known_addresses, RESOLVER_FAILED)
        except LocalCheckError as error:
            return HostResolution(known_addresses, f"{RESOLVER_FAILED}: {error}")


def _of_family(addresses: Iterable[str], socket_family: int) -> list[str]:
    return [address for address in addresses if (":" in address) == (socket_family == socket.AF_INET6)]


def _limit_per_family(addresses: Iterable[str]) -> tuple[str, ...]:
    ordered = sorted(set(addresses))
    return tuple(address for family in _FAMILIES for address in _of_family(ordered, family)[:MAX_ADDRESSES])
