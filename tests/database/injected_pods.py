# SPDX-License-Identifier: Apache-2.0
"""Pods from which a test connects to PostgreSQL, through their packet rules and sidecars."""

import asyncio
import json
import os
import socket
import tempfile
from contextlib import closing, suppress
from datetime import datetime
from functools import partial

import asyncpg

from tests.support.pods import Pod
from tests.support.postgres_hooks import PostgresHooks
from tests.support.waiting import until_answered

PORT = 5432
SITES = ("eu", "us")
SERVICES = ("db", "db-eu", "db-us")
_NAMES = (*SERVICES, *(f"gtm-{name}" for name in SERVICES))
_CONNECTION_ERRORS = (ConnectionError, asyncpg.PostgresConnectionError, asyncpg.InterfaceError)


def cluster_ip(site, name):
    return f"172.30.{SITES.index(site)}.{_NAMES.index(name) + 1}"


class ShopPod(Pod):
    def __init__(self, number, site, stack):
        super().__init__(number)
        stack.callback(self.close)
        self.site, self.sidecar = site, None
        self._stack, self._hosts = stack, {}

    @property
    def command_prefix(self):
        return ("nsenter", f"--net=/proc/{os.getpid()}/fd/{self._namespace}")

    async def host(self, target="gtm-db"):
        """Return a socket directory whose connections this pod makes to a Service's name or an address."""
        if target not in self._hosts:
            address = cluster_ip(self.site, target) if target in _NAMES else target
            directory = self._hosts[target] = self._stack.enter_context(tempfile.TemporaryDirectory())
            relay = await asyncio.start_unix_server(
                partial(self._relay, address), f"{directory}/.s.PGSQL.{PORT}"
            )
            self._stack.callback(relay.close)
        return self._hosts[target]

    async def _relay(self, address, reader, writer):
        with self.network():
            upstream = socket.socket()
        upstream.setblocking(False)
        with upstream, closing(writer), suppress(ConnectionError):
            await asyncio.get_running_loop().sock_connect(upstream, (address, PORT))
            server_reader, server_writer = await asyncio.open_connection(sock=upstream.dup())
            await asyncio.gather(_copy(reader, server_writer), _copy(server_reader, writer))

    async def _connect(self, target):
        with suppress(*_CONNECTION_ERRORS):
            return await asyncpg.connect(host=await self.host(target), port=PORT, user="postgres", ssl=False)

    async def can_connect(self, target="gtm-db"):
        if session := await self._connect(target):
            session.terminate()
        return session is not None

    async def open_session(self, target="gtm-db"):
        """Wait until the pod can connect."""
        session = None

        async def is_open():
            nonlocal session
            session = await self._connect(target)
            return session is not None

        await until_answered(is_open, pause_s=0.2)
        self._stack.callback(session.terminate)
        return session

    async def certificate_expiry(self):
        contexts = json.loads(await self.sidecar.get("/certs"))["certificates"]
        times = [leaf["expiration_time"] for context in contexts for leaf in context.get("cert_chain", ())]
        return datetime.fromisoformat(max(times)).timestamp()


async def _copy(reader, writer):
    with closing(writer), suppress(ConnectionError):
        while data := await reader.read(1 << 16):
            writer.write(data)
            await writer.drain()


async def can_write(session):
    try:
        await session.execute("insert into orders values (gen_random_uuid())")
    except _CONNECTION_ERRORS:
        return False
    return True


class PodHooks(PostgresHooks):
    """The shipped hooks, which run in the servers' pods and reach their peer through the gateways."""

    def __init__(self, servers, scripts_dir, pods):
        super().__init__(servers, scripts_dir)
        self._pods = pods

    def command(self, site, *program):
        peer = (
            f"PEER=host={cluster_ip(site, f'gtm-db-{self.other(site)}')} user=gtm_heartbeat dbname=postgres"
        )
        return [*self._pods[site].command_prefix, *super().command(site, peer, *program)]
