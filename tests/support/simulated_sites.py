# SPDX-License-Identifier: Apache-2.0
"""Sites in virtual time, for the real scheduler and checker. Only sockets and TLS are replaced."""

import asyncio
import errno
import math
import random
from collections import Counter, defaultdict
from contextlib import asynccontextmanager

from gtm.model.document.health_check import HealthCheck
from gtm.monitor.checks import checker
from gtm.monitor.checks.scheduler import CheckScheduler
from gtm.monitor.checks.settings import CheckSettings
from gtm.monitor.checks.target import CheckTarget
from gtm.monitor.checks.tls import TlsClient

FRA, NYC, SIN = SITES = ("192.0.2.1", "192.0.2.2", "192.0.2.3")


def now():
    return asyncio.get_running_loop().time()


def names(count, sites=SITES, prefix="app", **fields):
    """Return a target for each name at each site. The default check has interval 5 s, timeout 2 s, fall 3."""
    checks = {f"{prefix}{n}": HealthCheck(host=f"{prefix}{n}.test", **fields) for n in range(count)}
    return {(name, site): CheckTarget(check, site, 443) for name, check in checks.items() for site in sites}


class SimulatedSites:
    def __init__(self, monkeypatch, seed=0):
        self.rng = random.Random(seed)
        self.errors = {}
        """The errno with which connecting fails, by address."""
        self.dropped_share = defaultdict(float)
        self.failing_hosts = set()
        """The pairs of host and address that respond with 503."""
        self.min_request_gap_s = defaultdict(float)
        """A rate limit without a burst allowance. It responds 503."""
        self._admitted_at = defaultdict(lambda: -math.inf)
        self.round_trip_s = 0.001
        self.client_handshake_s = 0.0
        """CPU time of the checking process."""
        self.server_handshake_s = defaultdict(float)
        """A site works on one handshake at a time. With infinity, it hangs."""
        self.attempts = defaultdict(list)
        self.outcomes = Counter()
        self.failed_at, self.ever_failed = {}, set()
        self._busy_until = defaultdict(float)
        monkeypatch.setattr(checker, "Connection", lambda address, *_, **__: _Connection(self, address))
        monkeypatch.setattr(TlsClient, "handshake", self._handshake)

    async def _handshake(self, connection, *_, **__):
        asyncio.get_running_loop().advance_to(now() + self.client_handshake_s)
        address, cost_s = connection.address, self.server_handshake_s[connection.address]
        if math.isinf(cost_s):
            await asyncio.Event().wait()
        self._busy_until[address] = max(self._busy_until[address], now()) + cost_s
        await asyncio.sleep(self._busy_until[address] - now() + self.round_trip_s)

    def status(self, host, address):
        if now() - self._admitted_at[address] < self.min_request_gap_s[address]:
            return 503
        self._admitted_at[address] = now()
        return 503 if (host, address) in self.failing_hosts else 200

    @asynccontextmanager
    async def checked(self, targets):
        """`failed_at` then has the time at which each target that is unhealthy now became so."""

        def on_change(key):
            if scheduler.results(key)[key[1]].healthy is False:
                self.failed_at.setdefault(key, now())
                self.ever_failed.add(key)
            else:
                self.failed_at.pop(key, None)

        scheduler = CheckScheduler(
            CheckSettings(),
            on_change,
            on_outcome=lambda outcome: self.outcomes.update([outcome]),
            failure_group_of=lambda key: key[0],
        )
        async with scheduler:
            scheduler.update(targets)
            yield scheduler


class _Connection:
    has_received, first_byte = False, b""

    def __init__(self, sites, address):
        self._sites, self.address, self._host = sites, address, ""
        self._connected_at = math.inf

    def is_connected(self):
        return now() >= self._connected_at

    async def connect(self):
        sites = self._sites
        sites.attempts[self.address].append(now())
        if sites.rng.random() < sites.dropped_share[self.address]:
            await asyncio.Event().wait()
        self._connected_at = now() + sites.round_trip_s
        await asyncio.sleep(sites.round_trip_s)
        if code := sites.errors.get(self.address):
            raise OSError(code, errno.errorcode[code])

    async def send(self, request):
        self._host = request.split(b"\r\n")[1].removeprefix(b"Host: ").decode()

    async def receive(self):
        status = self._sites.status(self._host, self.address)
        return b"HTTP/1.1 %d X\r\nConnection: close\r\nContent-Length: 0\r\n\r\n" % status

    def close(self):
        pass
