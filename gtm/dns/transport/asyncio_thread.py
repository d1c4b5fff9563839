# SPDX-License-Identifier: Apache-2.0
"""Runs the QUIC and HTTPS transports on an asyncio thread, separate from the worker's main loop.

Answers use the table and secrets that the worker last supplied. Only workers with these listeners import this
module.
"""

import asyncio
import itertools
import random
import socket
import ssl
import threading
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import suppress
from ipaddress import ip_address
from pathlib import Path

from aioquic.asyncio.server import QuicServer
from aioquic.quic.configuration import QuicConfiguration

from gtm.dns.answer import ResponderSettings, respond
from gtm.dns.answer_table.table import AnswerTable
from gtm.dns.cache.entry import QueryLabels, decision_of, query_labels
from gtm.dns.config import TcpLimits
from gtm.dns.transport.https import HttpsConnection
from gtm.dns.transport.quic import IDLE_S, MAX_STREAM_BYTES, quic_server
from gtm.dns.transport.tcp import ConnectionLimiter
from gtm.dns.transport.tls import pad_response
from gtm.runtime.files.changes import WatchedFiles
from gtm.runtime.files.pem import load_key_pair, pem_path, read_pem

_HANDSHAKE_TIMEOUT_S = 10.0
_SETUP_S = 0.05


class AsyncioTransportThread:
    """Serves QUIC on the given UDP sockets and HTTPS on the given TCP sockets."""

    def __init__(
        self,
        quic_sockets: Sequence[socket.socket],
        https_sockets: Sequence[socket.socket],
        cert_and_key_paths: tuple[str, str],
        limits: TcpLimits,
    ) -> None:
        self._quic, self._https = quic_sockets, https_sockets
        self._paths = (Path(cert_and_key_paths[0]), Path(cert_and_key_paths[1]))
        self._limiter = ConnectionLimiter(limits.per_client, limits.connections)
        self._files = WatchedFiles(*self._paths)
        self._files.needs_reload()
        self._configuration = QuicConfiguration(
            is_client=False, alpn_protocols=["doq"], idle_timeout=IDLE_S, max_stream_data=MAX_STREAM_BYTES
        )
        self._context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self._context.set_alpn_protocols(["h2"])
        self._load()
        self._table_and_secrets: tuple[AnswerTable, ResponderSettings] | None = None
        self._draws = itertools.count(random.SystemRandom().randrange(1 << 20))
        self._query_counts: Counter[QueryLabels] = Counter()
        self._quic_servers: list[QuicServer] = []
        self._https_servers: list[asyncio.Server] = []
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._run, name="dns-quic-https", daemon=True)

    def start(self) -> None:
        """Start serving. Raises OSError on failure."""
        self._thread.start()
        asyncio.run_coroutine_threadsafe(self._open(), self._loop).result()

    def set_table(self, table: AnswerTable, secrets: ResponderSettings) -> None:
        """Switch to this table, and reload a changed certificate for new connections."""
        self._table_and_secrets = (table, secrets)
        if self._files.needs_reload():
            self._loop.call_soon_threadsafe(self._load)

    def counts(self) -> Iterator[tuple[QueryLabels, int]]:
        """Yield the number of queries answered, by kind."""
        yield from self._query_counts.copy().items()

    def stop_listening(self) -> None:
        """Keep only the open HTTPS connections. QUIC's share the socket that the next worker reads."""
        self._loop.call_soon_threadsafe(self._stop_listening)

    def _stop_listening(self) -> None:
        for quic in self._quic_servers:
            quic.close()
        for sock in self._https:
            self._loop.remove_reader(sock)
        for server in self._https_servers:  # later, because asyncio drops a connection that it is setting up
            self._loop.call_later(_SETUP_S, server.close)

    def close(self) -> None:
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join(5)

    def answer(self, query: bytes, client_ip: str) -> bytes | None:
        """Return the response, padded if the query was. Return None if the message is not a query."""
        if self._table_and_secrets is None:
            return None
        table, secrets = self._table_and_secrets
        client = ip_address(client_ip.partition("%")[0])
        draw = next(self._draws)
        response = respond(query, client, table, transport="tcp", now=time.time(), draw=draw, secrets=secrets)
        if response is None:
            return None
        self._query_counts[query_labels(response.qtype, response.rcode, decision_of(response), "")] += 1
        return pad_response(query, response.wire)

    def _load(self) -> None:
        """Load the certificate, or keep the previous one. gtm.dns.transport.tls reports the error."""
        with suppress(OSError, ValueError, TypeError):
            chain, key = map(read_pem, self._paths)
            load_key_pair(ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), chain, key)
            with pem_path(chain) as chain_path, pem_path(key) as key_path:
                self._configuration.load_cert_chain(Path(chain_path), Path(key_path))
            load_key_pair(self._context, chain, key)

    def _run(self) -> None:
        asyncio.set_event_loop(self._loop)
        self._loop.run_forever()
        self._loop.close()

    async def _open(self) -> None:
        for sock in self._quic:
            self._quic_servers.append(
                await quic_server(self.answer, self._configuration, sock, self._limiter)
            )
        for sock in self._https:
            server = await self._loop.create_server(
                lambda: HttpsConnection(self.answer, self._limiter),
                sock=sock,
                ssl=self._context,
                ssl_handshake_timeout=_HANDSHAKE_TIMEOUT_S,
            )
            self._https_servers.append(server)
