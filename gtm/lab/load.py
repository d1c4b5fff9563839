# SPDX-License-Identifier: Apache-2.0
"""The lab's open-loop load generator: in-cluster callers, external clients, DNS queries and a pinned client.

Clients reuse connections, honour TTLs, try each address of an answer and resolve again if all fail. The
pinned client resolves only once. Each request, with all its hops, becomes one JSON line. It succeeds only if
a backend responds; a request that cannot start on time fails.
"""

import argparse
import asyncio
import os
import ssl
import time
from collections import deque
from collections.abc import Callable, Coroutine
from contextlib import AsyncExitStack
from http import HTTPStatus
from pathlib import Path
from typing import TextIO

import aiohttp
import msgspec

from gtm.lab.stub_resolver import LabClientResolver
from gtm.model.ids import (
    ClusterName,
    DnsName,
    FilePath,
    HostPortText,
    IpAddressText,
    LocalityName,
    MonotonicTime,
    PortNumber,
)

FIRST_ATTEMPT_TIMEOUT_S = 0.3
LAST_ATTEMPT_TIMEOUT_S = 5.0
AVOID_S = 1.0
MAX_PENDING = 200


class EgressCaller(msgspec.Struct, frozen=True, kw_only=True):
    """An in-cluster caller that uses its gateways' egress listeners. It pauses while `paused` exists."""

    source: ClusterName
    """The caller's cluster."""
    gateways: tuple[HostPortText, ...]
    """The `address:port` of the egress listener of each gateway."""
    authorities: tuple[str, ...]
    """The Host header values that the caller requests."""
    per_second: float
    paused: FilePath
    """The path of a marker file."""
    path: str = "/"
    timeout_s: float | None = None
    """If set, the caller makes one attempt and waits this long. Otherwise it tries each of its gateways."""
    expected_status: int = HTTPStatus.OK


class ExternalClient(msgspec.Struct, frozen=True, kw_only=True):
    """An external client: queries DNS from `address`, then connects to an address in the answer."""

    source: LocalityName
    """The client's locality."""
    address: str
    """The client's own source IP address."""
    host: str
    """The host name that the client resolves and requests."""
    ports: dict[IpAddressText, PortNumber]
    """The public port of each gateway, by the gateway's address."""
    per_second: float
    pinned: IpAddressText = ""
    """The gateway address that the client always uses, or an empty string."""


class LoadConfig(msgspec.Struct, frozen=True, kw_only=True):
    """The traffic sources and the request log of the load process."""

    callers: tuple[EgressCaller, ...]
    clients: tuple[ExternalClient, ...]
    nameservers: tuple[str, ...]
    dns_hosts: tuple[str, ...]
    dns_per_second: float
    ca_file: str
    records: FilePath
    """The path of the request log."""
    max_pending: int = MAX_PENDING
    first_attempt_timeout_s: float = FIRST_ATTEMPT_TIMEOUT_S


class LoggedRequest(msgspec.Struct, kw_only=True, omit_defaults=True):
    """The record of one request or DNS query. Times are CLOCK_MONOTONIC."""

    at: MonotonicTime
    """The time at which the request started."""
    kind: str
    """One of `egress`, `public`, `pinned`, `dns` and `dropped`."""
    source: str
    """The caller's cluster, or the client's locality."""
    target: DnsName
    """The requested host name."""
    ok: bool = False
    took_ms: float = 0.0
    status: int = 0
    """The HTTP status, or the RCODE of a DNS response."""
    cluster: str = ""
    """The cluster of the backend that responded."""
    zone: str = ""
    """The availability zone of the backend that responded."""
    endpoint: str = ""
    """The IP address of the backend that responded."""
    hops: list[str] = []
    """The URLs or name servers that were tried, in order."""
    answers: list[str] = []
    """The addresses in the DNS response."""
    error: str = ""


class LoadGenerator:
    """Runs all callers, clients and DNS queries until cancelled."""

    def __init__(self, config: LoadConfig, request_log: TextIO) -> None:
        self._config = config
        self._request_log = request_log
        self._tls = ssl.create_default_context(cafile=config.ca_file)
        self._avoid_until: dict[str, float] = {}
        self._pending: set[asyncio.Task[None]] = set()
        self._resolvers: dict[str, LabClientResolver] = {}

    async def run(self) -> None:
        """Run every source at its rate. Requests in flight at the end are still recorded."""
        async with AsyncExitStack() as sessions:
            try:
                async with asyncio.TaskGroup() as group:
                    await self._start(group, sessions)
            finally:
                await asyncio.gather(*self._pending)

    async def _start(self, group: asyncio.TaskGroup, exit_stack: AsyncExitStack) -> None:
        for caller in self._config.callers:
            connector = aiohttp.TCPConnector(limit=0)
            session = await exit_stack.enter_async_context(aiohttp.ClientSession(connector=connector))
            group.create_task(self._pace(caller.per_second, self._caller_request_sender(caller, session)))
        for client in self._config.clients:
            # Gateways count clients by source address.
            connector = aiohttp.TCPConnector(limit=0, ssl=self._tls, local_addr=(client.address, 0))
            session = await exit_stack.enter_async_context(aiohttp.ClientSession(connector=connector))
            group.create_task(self._pace(client.per_second, self._client_request_sender(client, session)))
        if self._config.dns_per_second:
            group.create_task(self._pace(self._config.dns_per_second, self._dns_query_sender()))

    async def _pace(
        self, requests_per_second: float, send_nth_request: Callable[[int], Coroutine[object, object, None]]
    ) -> None:
        """Open loop: the next request starts on time whether or not the last one is answered."""
        started_at = time.monotonic()
        number = 0
        while True:
            number += 1
            await asyncio.sleep(max(0.0, started_at + number / requests_per_second - time.monotonic()))
            if len(self._pending) >= self._config.max_pending:
                dropped = LoggedRequest(at=time.monotonic(), kind="dropped", source="", target="")
                dropped.error = f"{self._config.max_pending} requests were in flight"
                self._write(dropped)
                continue
            task = asyncio.create_task(send_nth_request(number))
            self._pending.add(task)
            task.add_done_callback(self._pending.discard)

    def _write(self, request: LoggedRequest) -> None:
        request.took_ms = round((time.monotonic() - request.at) * 1000, 2)
        self._request_log.write(msgspec.json.encode(request).decode() + "\n")
        self._request_log.flush()

    def _caller_request_sender(
        self, caller: EgressCaller, session: aiohttp.ClientSession
    ) -> Callable[[int], Coroutine[object, object, None]]:
        async def call(request_index: int) -> None:
            if os.path.exists(caller.paused):  # noqa: ASYNC240  # a look-up on tmpfs
                return
            authority = caller.authorities[request_index % len(caller.authorities)]
            request = LoggedRequest(
                at=time.monotonic(), kind="egress", source=caller.source, target=authority
            )
            turn = request_index % len(caller.gateways)
            gateways = (*caller.gateways[turn:], *caller.gateways[:turn])
            hops = [f"http://{gateway}{caller.path}" for gateway in gateways]
            hops = hops[:1] if caller.timeout_s else self._recently_failed_last(hops)
            await self._try_gateways(
                request,
                session,
                hops,
                authority,
                caller.timeout_s or LAST_ATTEMPT_TIMEOUT_S,
                caller.expected_status,
            )
            self._write(request)

        return call

    def _client_request_sender(
        self, client: ExternalClient, session: aiohttp.ClientSession
    ) -> Callable[[int], Coroutine[object, object, None]]:
        resolver = self._resolver(client.address)

        async def visit(_number: int) -> None:
            kind = "pinned" if client.pinned else "public"
            request = LoggedRequest(at=time.monotonic(), kind=kind, source=client.source, target=client.host)
            for attempt in range(2):  # resolve again after a failure, as a browser's reload would
                addresses = [client.pinned] if client.pinned else await resolver.addresses(client.host)
                hops = [
                    f"https://{address}:{client.ports[address]}/"
                    for address in addresses
                    if address in client.ports
                ]
                await self._try_gateways(request, session, self._recently_failed_last(hops), client.host)
                if request.ok or client.pinned or attempt:
                    break
                resolver.forget(client.host)
            self._write(request)

        return visit

    def _dns_query_sender(self) -> Callable[[int], Coroutine[object, object, None]]:
        sources = [(client.source, client.address) for client in self._config.clients if not client.pinned]

        async def look_up(query_index: int) -> None:
            source, address = sources[query_index % len(sources)]
            host = self._config.dns_hosts[query_index // len(sources) % len(self._config.dns_hosts)]
            request = LoggedRequest(at=time.monotonic(), kind="dns", source=source, target=host)
            resolver = self._resolver(address)
            reply = await resolver.query(host, first_server_index=query_index % len(self._config.nameservers))
            request.hops = reply.tried_servers
            request.answers = sorted(reply.addresses)
            request.ok = reply.ok
            request.status = reply.rcode
            request.error = reply.error
            self._write(request)

        return look_up

    def _resolver(self, source_address: str) -> LabClientResolver:
        return self._resolvers.setdefault(
            source_address, LabClientResolver(source_address, self._config.nameservers)
        )

    def _recently_failed_last(self, gateway_urls: list[str]) -> list[str]:
        """Hops that failed within the last second go to the end."""
        now = time.monotonic()
        return sorted(gateway_urls, key=lambda hop: self._avoid_until.get(hop, 0.0) > now)

    async def _try_gateways(
        self,
        request: LoggedRequest,
        session: aiohttp.ClientSession,
        gateway_urls: list[str],
        host_header: str,
        last_attempt_timeout_s: float = LAST_ATTEMPT_TIMEOUT_S,
        expected_status: int = HTTPStatus.OK,
    ) -> None:
        """Try the hops in order until a backend responds with the expected status.

        Only the last hop gets the long timeout. If it is down, a hop that was merely slow gets that timeout.
        """
        attempts = deque((hop, self._config.first_attempt_timeout_s) for hop in gateway_urls[:-1])
        attempts.extend((hop, last_attempt_timeout_s) for hop in gateway_urls[-1:])
        slow_hops: list[str] = []
        while attempts:
            hop, timeout_s = attempts.popleft()
            request.hops = [*request.hops, hop]
            try:
                async with session.get(
                    hop,
                    headers={"Host": host_header},
                    server_hostname=host_header if hop.startswith("https") else None,
                    timeout=aiohttp.ClientTimeout(total=timeout_s),
                ) as response:
                    body = await response.read()
                    request.status = response.status
                    request.ok = self.note_backend(request, body) and response.status == expected_status
                    request.error = "" if request.ok else f"HTTP {response.status}"
                    if request.ok:
                        return
            except (aiohttp.ClientError, TimeoutError, OSError) as error:
                request.error = f"{type(error).__name__}: {error}"[:120]
                self._avoid_until[hop] = time.monotonic() + AVOID_S
                if isinstance(error, TimeoutError):
                    slow_hops.append(hop)
                elif slow_hops and not attempts:
                    attempts.append((slow_hops.pop(), last_attempt_timeout_s))
        request.error = request.error or "no address"

    @staticmethod
    def note_backend(request: LoggedRequest, response_body: bytes) -> bool:
        """Record the responding cluster, zone and endpoint. Return whether a backend responded."""
        try:
            backend = msgspec.json.decode(response_body, type=dict[str, str])
        except msgspec.DecodeError:
            return False
        request.cluster = backend.get("cluster", "")
        request.zone = backend.get("zone", "")
        request.endpoint = backend.get("endpoint", "")
        return bool(request.cluster)


def main() -> None:
    """Entry point: one argument, the JSON file with a LoadConfig."""
    parser = argparse.ArgumentParser(description="The lab's load.")
    parser.add_argument("config", type=Path)
    config = msgspec.json.decode(parser.parse_args().config.read_bytes(), type=LoadConfig)
    with Path(config.records).open("a") as records:
        asyncio.run(LoadGenerator(config, records).run())


if __name__ == "__main__":
    main()
