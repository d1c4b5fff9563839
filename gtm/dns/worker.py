# SPDX-License-Identifier: Apache-2.0
"""The DNS worker process, started with `python -m gtm.dns.worker`.

A worker starts with the last table in the state directory and keeps serving without a supervisor. Responses
come from gtm.dns.cache.response_cache. UDP, TCP and the control socket share one event loop, so a liveness
check tests the loop that serves clients.
"""

import contextlib
import os
import random
import select
import signal
import socket
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from importlib import import_module
from ipaddress import ip_address
from pathlib import Path
from typing import TYPE_CHECKING

import msgspec

from gtm.dns.answer import Secrets
from gtm.dns.answer_table.table import AnswerTable, AnswerTableError, empty_table
from gtm.dns.cache.entry import QueryLabels
from gtm.dns.cache.rate_limited import RateLimitedResponder
from gtm.dns.cache.response_cache import ResponseCache
from gtm.dns.config import DnssecOptions, TlsOptions, WorkerOptions
from gtm.dns.dnssec.signer import SignerProvider
from gtm.dns.ipc.messages import COMPILED, PROTOCOL, WorkerCommand, WorkerStatus
from gtm.dns.ipc.state_dir import (
    bind_control,
    load_cookie_secrets,
    load_keys,
    load_table,
    pid_path,
    read_table,
    read_worker_pid,
    socket_path,
)
from gtm.dns.native.loop import MAX_QUERIES_PER_CALL, CompiledLoop, CompiledRateLimiter, load_loop
from gtm.dns.native.tcp import CompiledTcp
from gtm.dns.protocol.message import MalformedMessageError
from gtm.dns.protocol.proxy_protocol import TrustedProxies, read_proxy_header
from gtm.dns.transfer.journal import Journal
from gtm.dns.transfer.xfr import transfer
from gtm.dns.transport.tcp import TcpConnections
from gtm.dns.transport.tls import Certificate
from gtm.dns.transport.udp import Datagrams, Peer, bind_shared_socket, datagrams
from gtm.files.changes import WatchedFiles
from gtm.model.errors import ConfigError
from gtm.native.build import NotBuilt
from gtm.telemetry.responsive import tune_interpreter_for_latency

if TYPE_CHECKING:
    from gtm.dns.transport.asyncio_thread import AsyncioTransportThread

_OUTDATED_LOOP_MESSAGE = "the compiled loop is older than the table; run: python -m gtm.native.build"
_BATCH_SIZE = 128
_MAX_QUERY_BYTES = 4096
_SECRETS_RELOAD_INTERVAL_S = 2.0
_COMMAND_DECODER = msgspec.json.Decoder(WorkerCommand)


class Worker:
    """The worker's sockets and event loop."""

    def __init__(self, options: WorkerOptions) -> None:
        self._options = options
        self._table_error = ""
        self._is_running = True
        self._loop_status = COMPILED
        self._compiled_loop, rate_limiter = self._load_loop()
        table = empty_table()
        try:
            saved_table = load_table(options.state_dir)
            if saved_table is not None:
                table = saved_table.with_servfail() if options.is_stale else saved_table
        except AnswerTableError as error:
            self._table_error = str(error)
        rng = random.SystemRandom()
        server = options.server
        secrets = Secrets(
            nsid=server.nsid.encode(),
            require_cookie=server.cookies.strict,
            nocookie_size=server.cookies.nocookie_size,
            keepalive_s=server.tcp.idle_s,
        )
        self._cache = ResponseCache(table, secrets, rng.randrange, self._compiled_loop)
        self._cache.now = time.time()
        self._signer_loader = _create_signer_loader(server.dnssec)
        self._journal = Journal()
        self._asyncio_thread: AsyncioTransportThread | None = None
        self._install_table(table)
        self._secret_files = WatchedFiles(*options.secret_paths(), *options.key_paths())
        self._secrets_error = ""
        self._read_secrets()
        rates = server.rates
        self._rate_limited_responder = (
            RateLimitedResponder(self._cache, rates, rate_limiter) if rates.active() else None
        )
        self._poller = select.epoll()
        offload = CompiledTcp(self._compiled_loop) if self._compiled_loop is not None else None
        self._tcp = TcpConnections(self._poller, self._answer_tcp, server.tcp, offload)
        self._udp_sockets: dict[int, Datagrams] = {}
        self._listeners: dict[int, tuple[socket.socket, Certificate | None, TrustedProxies | None]] = {}
        self._proxied_sockets: dict[int, Datagrams] = {}
        self._trusted_proxies = TrustedProxies(server.proxied.trusted)
        tls = server.tls
        self._certificate = Certificate(tls.certificate, tls.key) if tls.certificate else None
        self._supervisors: dict[int, socket.socket] = {}
        self._control = bind_control(options.state_dir, options.worker_index)
        self._poller.register(self._control.fileno(), select.EPOLLIN)

    def open(self) -> None:
        """Bind every address, UDP and TCP. Raises OSError."""
        for host, port in self._options.listen:
            udp = datagrams(bind_shared_socket(host, port, socket.SOCK_DGRAM), host)
            self._udp_sockets[udp.fileno()] = udp
            self._poller.register(udp.fileno(), select.EPOLLIN)
            self._listen(host, port)
        for host, port in self._options.server.tls.listen:
            self._listen(host, port, self._certificate)
        for host, port in self._options.server.proxied.listen:
            udp = datagrams(bind_shared_socket(host, port, socket.SOCK_DGRAM), host)
            self._proxied_sockets[udp.fileno()] = udp
            self._poller.register(udp.fileno(), select.EPOLLIN)
            self._listen(host, port, None, self._trusted_proxies)
        self._open_quic_and_https(self._options.server.tls)

    def _open_quic_and_https(self, tls: TlsOptions) -> None:
        """Start DNS over QUIC and HTTPS. Their module is imported only if they are configured."""
        if tls.quic or tls.https:
            quic = [bind_shared_socket(host, port, socket.SOCK_DGRAM) for host, port in tls.quic]
            https = [bind_shared_socket(host, port, socket.SOCK_STREAM) for host, port in tls.https]
            limits = self._options.server.tcp
            self._asyncio_thread = import_module("gtm.dns.transport.asyncio_thread").AsyncioTransportThread(
                quic, https, (tls.certificate, tls.key), limits
            )
            self._asyncio_thread.set_table(self._cache.table, self._cache.secrets)
            self._asyncio_thread.start()

    def _listen(
        self,
        host: str,
        port: int,
        certificate: Certificate | None = None,
        trusted_proxies: TrustedProxies | None = None,
    ) -> None:
        tcp = bind_shared_socket(host, port, socket.SOCK_STREAM)
        tcp.listen(128)
        self._listeners[tcp.fileno()] = tcp, certificate, trusted_proxies
        self._poller.register(tcp.fileno(), select.EPOLLIN)

    def run(self) -> None:
        """Serve until stopped."""
        response_cache = self._cache
        drain = self._select_drain()
        if self._compiled_loop is not None:
            self._compiled_loop.watch(list(self._udp_sockets))
        tick_at = time.monotonic() + 1.0
        reload_secrets_at = tick_at
        while self._is_running:
            ready = self._poller.poll(1.0) if self._compiled_loop is None else self._wait_compiled()
            response_cache.now = time.time()
            for fd, events in ready:
                sock = self._udp_sockets.get(fd)
                if sock is not None:
                    drain(sock, _BATCH_SIZE)
                else:
                    self._handle_event(fd, events)
            now = time.monotonic()
            if now > tick_at:
                tick_at = now + 1.0
                self._tcp.expire(now)
                if now > reload_secrets_at:
                    reload_secrets_at = now + _SECRETS_RELOAD_INTERVAL_S
                    self._read_secrets()
                    if self._certificate is not None:
                        self._certificate.refresh()
                    self._install_table(response_cache.table)
        self._close()

    def _load_loop(self) -> tuple[CompiledLoop | None, CompiledRateLimiter | None]:
        """Load the compiled loop if it is enabled and built. `_loop_status` records the result."""
        try:
            return load_loop(self._options.server)
        except NotBuilt as error:
            self._loop_status = str(error)
            return None, None

    def _select_drain(self) -> Callable[[Datagrams, int], None]:
        if self._compiled_loop is not None:
            return self._drain_compiled
        return self._drain if self._rate_limited_responder is None else self._drain_limited

    def stop(self) -> None:
        """Stop the event loop after the current iteration."""
        self._is_running = False

    def _read_secrets(self) -> None:
        """Reload cookie secrets and TSIG keys if their files changed. Keep the old ones on error."""
        cookie_paths, key_paths = self._options.secret_paths(), self._options.key_paths()
        if not (cookie_paths or key_paths) or not self._secret_files.needs_reload():
            return
        try:
            secrets = replace(self._cache.secrets, tsig_keys=load_keys(key_paths))
            self._cache.set_secrets(
                replace(secrets, cookies=load_cookie_secrets(cookie_paths)) if cookie_paths else secrets
            )
            self._secrets_error = ""
        except ConfigError as error:
            self._secrets_error = str(error)

    def _install_table(self, table: AnswerTable) -> None:
        """Switch to this table, and to a new signer if the hour has changed."""
        self._journal.record_table(table)
        secrets = self._cache.secrets
        signer = self._signer_loader.signer(table, time.time()) if self._signer_loader is not None else None
        if signer is not secrets.signer:
            self._cache.set_secrets(replace(secrets, signer=signer), table)
        elif table is not self._cache.table:
            self._cache.set_table(table)
        if self._asyncio_thread is not None:
            self._asyncio_thread.set_table(self._cache.table, self._cache.secrets)

    def _answer_tcp(self, query: bytes, host: str) -> bytes | Iterator[bytes] | None:
        """Answer a TCP query. Only a zone transfer returns several messages."""
        response_cache = self._cache
        if query[2:3] < b"\x08" and self._journal.has_zones():
            client = ip_address(host.partition("%")[0])
            messages = transfer(
                query,
                client,
                response_cache.table,
                self._journal,
                now=response_cache.now,
                secrets=response_cache.secrets,
            )
            if messages is not None:
                response_cache.count_transfer(query)
                return messages
        return response_cache.answer(query, host, "tcp")

    def _drain(self, sock: Datagrams, max_queries: int) -> None:
        """Answer up to `max_queries` queries waiting on a UDP socket. This loop is performance-critical."""
        receive, send, response_cache = sock.recvfrom, sock.sendto, self._cache
        single_cache = response_cache.single_locality_cache()
        find = None if single_cache is None else single_cache.get
        answer, caches = response_cache.answer, response_cache.caches
        try:
            for _ in range(max_queries):
                query, peer = receive(_MAX_QUERY_BYTES)
                if find is not None:
                    entry = find(query[2:])
                else:
                    cache = caches.get(peer[0])
                    entry = (response_cache.cache_of(peer[0]) if cache is None else cache).get(query[2:])
                if entry is None:
                    reply = answer(query, peer[0]) if peer[1] else None
                else:
                    index = entry.next_index()
                    variant = entry.variants[index] or response_cache.render_variant(entry, index)
                    if variant is None:
                        reply = None
                    else:
                        body, counter = variant
                        counter[0] += 1
                        reply = query[:2] + body
                if reply is not None:
                    try:
                        send(reply, peer)
                    except OSError:
                        response_cache.dropped += 1  # no route or a full buffer; the client will retry
        except BlockingIOError:
            return
        except OSError:
            return  # an ICMP error for an earlier response; the socket is still usable

    def _wait_compiled(self) -> list[tuple[int, int]]:
        """Let the compiled loop serve until an event needs Python, and return the ready non-UDP sockets."""
        assert self._compiled_loop is not None
        misses, fd = self._compiled_loop.wait(self._poller.fileno())
        self._cache.now = time.time()
        self._tcp.resume(time.monotonic())
        if misses:
            self._answer_misses(self._udp_sockets[fd], misses)
        return [(fd, events) for fd, events in self._poller.poll(0) if fd not in self._udp_sockets]

    def _answer_misses(self, sock: Datagrams, misses: list[tuple[bytes, Peer]]) -> None:
        """Answer the queries that the compiled loop could not answer."""
        response_cache, rate_limited, now = self._cache, self._rate_limited_responder, time.monotonic()
        for query, peer in misses:
            if not peer[1]:
                continue
            if rate_limited is None:
                reply = response_cache.answer(query, peer[0])
            else:
                reply = rate_limited.answer(query, peer[0], now)
            if reply is not None:
                try:
                    sock.sendto(reply, peer)
                except OSError:
                    response_cache.dropped += 1

    def _drain_compiled(self, sock: Datagrams, max_queries: int) -> None:
        """Like `_drain`, but use the compiled loop and answer only its misses in Python."""
        assert self._compiled_loop is not None
        now = int(self._cache.now)
        fd, serve = sock.fileno(), self._compiled_loop.serve
        drained = False
        while not drained and max_queries > 0:
            misses, drained = serve(fd, now)
            max_queries -= len(misses) or MAX_QUERIES_PER_CALL
            self._answer_misses(sock, misses)

    def _drain_limited(self, sock: Datagrams, max_queries: int) -> None:
        """Like `_drain`, but apply response rate limiting."""
        assert self._rate_limited_responder is not None
        now = time.monotonic()
        with contextlib.suppress(OSError):  # no more queries, or an ICMP error for an earlier response
            for _ in range(max_queries):
                query, peer = sock.recvfrom(_MAX_QUERY_BYTES)
                reply = self._rate_limited_responder.answer(query, peer[0], now) if peer[1] else None
                if reply is not None:
                    try:
                        sock.sendto(reply, peer)
                    except OSError:
                        self._cache.dropped += 1

    def _answer_proxied(self, sock: Datagrams) -> None:
        """Answer UDP queries that load balancers forward with a PROXY protocol header."""
        rate_limited, now = self._rate_limited_responder, time.monotonic()
        with contextlib.suppress(OSError):  # no more queries, or an ICMP error for an earlier response
            for _ in range(_BATCH_SIZE):
                datagram, peer = sock.recvfrom(_MAX_QUERY_BYTES)
                reply = None
                if self._trusted_proxies.trusts(peer[0]):
                    with contextlib.suppress(MalformedMessageError):
                        host, header_size = read_proxy_header(datagram, peer[0]) or ("", 0)
                        if header_size and rate_limited is not None:
                            reply = rate_limited.answer(datagram[header_size:], host, now)
                        elif header_size:
                            reply = self._cache.answer(datagram[header_size:], host)
                if reply is None:
                    self._cache.dropped += 1
                else:
                    sock.sendto(reply, peer)

    def _handle_event(self, fd: int, events: int) -> None:
        if fd in self._tcp:
            self._tcp.handle(fd, events, time.monotonic())
        elif fd in self._listeners:
            listener, certificate, trusted_proxies = self._listeners[fd]
            self._tcp.accept(listener, time.monotonic(), certificate, trusted_proxies)
        elif fd in self._proxied_sockets:
            self._answer_proxied(self._proxied_sockets[fd])
        elif fd in self._supervisors:
            self._handle_control(fd)
        elif fd == self._control.fileno():
            with contextlib.suppress(OSError):
                sock, _ = self._control.accept()
                sock.setblocking(False)
                self._supervisors[sock.fileno()] = sock
                self._poller.register(sock.fileno(), select.EPOLLIN)

    def _handle_control(self, fd: int) -> None:
        sock = self._supervisors[fd]
        try:
            message, table_fds, _, _ = socket.recv_fds(sock, 65536, 1)
            if not message:
                raise ConnectionResetError
            self._execute(_COMMAND_DECODER.decode(message), table_fds)
            sock.send(msgspec.json.encode(self._status()))
        except BlockingIOError:
            return
        except (OSError, msgspec.DecodeError):
            self._poller.unregister(fd)
            del self._supervisors[fd]
            sock.close()

    def _execute(self, command: WorkerCommand, table_fds: Sequence[int]) -> None:
        if command.op == "load":
            try:
                for table_fd in table_fds:
                    self._install_table(read_table(table_fd))
                self._table_error = ""
            except AnswerTableError as error:
                self._table_error = str(error)  # keep serving the last known good table
            finally:
                for table_fd in table_fds:
                    os.close(table_fd)
        elif command.op == "serial":
            if command.serial != self._cache.table.serial:
                self._install_table(self._cache.table.with_serial(command.serial))
        elif command.op == "watch":
            self._cache.removed_name_queries = dict.fromkeys(command.names, 0)
            if self._compiled_loop is not None:
                self._compiled_loop.set_removed_names(command.names)
        elif command.op == "quit":
            self._is_running = False

    def _counts(self) -> Counter[QueryLabels]:
        counts = Counter(dict(self._cache.counts()))
        if self._asyncio_thread is not None:
            counts.update(dict(self._asyncio_thread.counts()))
        return counts

    def _status(self) -> WorkerStatus:
        signer, removed = self._cache.secrets.signer, self._cache.removed_name_queries
        self._cache.removed_name_queries = dict.fromkeys(removed, 0)
        compiled_dropped = self._compiled_loop.dropped if self._compiled_loop is not None else 0
        is_loop_outdated = self._compiled_loop is not None and self._compiled_loop.table_rejected
        return WorkerStatus(
            protocol=PROTOCOL,
            pid=os.getpid(),
            listen=tuple(f"{host} {port}" for host, port in self._options.listen),
            digest=self._cache.table.digest,
            serial=self._cache.table.serial,
            fault=self._table_error,
            options=self._options.server.to_text(),
            secrets_fault=self._secrets_error or (self._certificate.error if self._certificate else ""),
            dropped=self._cache.dropped + compiled_dropped,
            counts=tuple((*labels, count) for labels, count in self._counts().items()),
            limited=self._rate_limited_responder.counts() if self._rate_limited_responder is not None else (),
            connections=len(self._tcp),
            accepted=self._tcp.accepted,
            loop=_OUTDATED_LOOP_MESSAGE if is_loop_outdated else self._loop_status,
            ended=tuple(self._tcp.close_counts.items()),
            signatures=(signer.cache.created_count, signer.cache.hit_count) if signer else (0, 0),
            signing_s=self._signer_loader.signing_s if self._signer_loader is not None else 0.0,
            unsigned=sum(budget.rejections for budget in signer.budgets) if signer else 0,
            signing_fault=self._signer_loader.error if self._signer_loader is not None else "",
            removed=tuple(removed.items()),
        )

    def _close(self) -> None:
        """Answer pending queries, send TCP clients a keepalive timeout of 0 (RFC 7828), and close."""
        for sock in self._udp_sockets.values():
            self._select_drain()(sock, 10000)
            sock.close()
        self._cache.set_secrets(replace(self._cache.secrets, keepalive_s=0.0))
        self._tcp.finish(time.monotonic())
        if self._asyncio_thread is not None:
            self._asyncio_thread.close()
        listeners = [listener for listener, _, _ in self._listeners.values()]
        for sock in (*listeners, *self._proxied_sockets.values(), *self._supervisors.values(), self._control):
            sock.close()
        slot, state_dir = self._options.worker_index, self._options.state_dir
        if read_worker_pid(state_dir, slot) == os.getpid():
            socket_path(state_dir, slot).unlink(missing_ok=True)
            pid_path(state_dir, slot).unlink(missing_ok=True)


def _create_signer_loader(options: DnssecOptions) -> SignerProvider | None:
    """Create the signer loader. The slow import of cryptography is skipped if there are no keys."""
    if not options.keys:
        return None
    loader: SignerProvider = import_module("gtm.dns.dnssec.signer_loader").SignerLoader(
        Path(options.keys), options.denials_per_s
    )
    return loader


def main() -> int:
    options = WorkerOptions.from_command_line()
    os.umask(0o077)
    tune_interpreter_for_latency()
    worker = Worker(options)
    with contextlib.suppress(OSError):  # a full disk; only a replacement supervisor needs this file
        pid_path(options.state_dir, options.worker_index).write_text(str(os.getpid()))
    try:
        worker.open()
    except OSError as error:
        addresses = ", ".join(f"{host}:{port}" for host, port in options.listen)
        sys.stderr.write(f"gtm.dns.worker: can't listen on {addresses}: {error.strerror or error}\n")
        return 2
    for signal_number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(signal_number, lambda *_: worker.stop())
    signal.signal(signal.SIGHUP, signal.SIG_IGN)
    worker.run()
    return 0


if __name__ == "__main__":
    sys.exit(main())
