# SPDX-License-Identifier: Apache-2.0
"""ctypes bindings for the compiled loop. They keep alive the Python objects that C points to.

Answers come from gtm.dns.cache.response_cache, and unhandled queries return to Python. Calls release the GIL,
but each CompiledLoop must stay on one thread.
"""

import ctypes
import os
import socket
import struct
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from itertools import product
from typing import Any

from gtm.dns.answer import ResponderSettings
from gtm.dns.answer_table.table import AnswerTable, ZoneTable
from gtm.dns.cache.entry import NativeCacheVariant, QueryLabels
from gtm.dns.cache.fast_negative import soa_section
from gtm.dns.config import ServerOptions
from gtm.dns.protocol.message import Rcode
from gtm.dns.responder.response_rate_limit import RateLimitAction, ResponseKind, ResponseRateLimits
from gtm.dns.transport.udp import UdpPeerAddress
from gtm.native.build import DNS_LOOP, NotBuilt

CACHE_BYTES = 16 * 1024 * 1024
"""The cache size limit in bytes. A full cache is cleared and refilled on demand."""

_ABI = 6
_BATCH_SIZE = 64
MAX_QUERIES_PER_CALL = 1024
"""The most queries that one call handles if none falls back to Python."""

_BUSY_S = 0.1
_COUNTED_TYPES = 66
_MAX_COUNTERS = 8192
_MAX_VARIANTS = 255
_MAX_HOSTS = 65536
_ROTATION_HEADER = struct.Struct("=II")
_RATE_LIMITS = struct.Struct("=10I16s")
_KINDS, _ACTIONS = tuple(ResponseKind), tuple(RateLimitAction)
_DROPPED = ctypes.c_size_t(-1).value


class SharedRotation:
    """A position in a rotation of answer variants, shared between Python and C."""

    __slots__ = ("_order", "_position", "buffer")

    def __init__(self, variant_order: Sequence[int]) -> None:
        self.buffer = ctypes.create_string_buffer(
            _ROTATION_HEADER.pack(0, len(variant_order)) + bytes(variant_order), 8 + len(variant_order)
        )
        self._position = memoryview(self.buffer).cast("B")[:4].cast("I")
        self._order = bytes(variant_order)

    def __call__(self) -> int:
        position = self._position[0]
        self._position[0] = position + 1 if position + 1 < len(self._order) else 0
        return self._order[position]


class _UnhandledQuery(ctypes.Structure):
    _fields_ = (
        ("query", ctypes.c_void_p),
        ("size", ctypes.c_uint32),
        ("scope_id", ctypes.c_uint32),
        ("flow", ctypes.c_uint32),
        ("port", ctypes.c_uint16),
        ("address_size", ctypes.c_uint8),
        ("address", ctypes.c_uint8 * 16),
        ("local_size", ctypes.c_uint8),
        ("local", ctypes.c_uint8 * 16),
    )


class _CachedAnswerStruct(ctypes.Structure):
    _fields_ = (
        *((name, ctypes.c_char_p) for name in ("name", "body", "ede_option")),
        ("rotation", ctypes.c_void_p),
        *((name, ctypes.c_uint32) for name in ("name_size", "body_size", "ede_size", "counter")),
        *((name, ctypes.c_uint16) for name in ("type", "locality", "count", "index")),
        *((name, ctypes.c_uint16) for name in ("answers", "authorities", "additionals")),
        *((name, ctypes.c_uint8) for name in ("flags", "rcode", "steered", "wants_dnssec")),
    )


def load_library() -> ctypes.CDLL:
    """Load the compiled library. Raises NotBuilt."""
    path = DNS_LOOP.path()
    if not path.exists():
        raise NotBuilt("the compiled loop isn't built; run: python -m gtm.native.build")
    try:
        library = ctypes.CDLL(str(path))
    except OSError as error:
        raise NotBuilt(f"the compiled loop can't be loaded: {error}") from error
    if library.gtm_abi() != _ABI:
        raise NotBuilt("the compiled loop has the wrong version; run: python -m gtm.native.build")
    return _declare_signatures(library)


def _declare_signatures(library: ctypes.CDLL) -> ctypes.CDLL:
    pointer, size, number = ctypes.c_void_p, ctypes.c_size_t, ctypes.c_uint32
    buffer = ctypes.c_char_p
    signatures = {
        "gtm_new": (pointer, (number,)),
        "gtm_free": (None, (pointer,)),
        "gtm_forget": (None, (pointer,)),
        "gtm_removed": (None, (pointer, buffer, size, ctypes.c_uint64)),
        "gtm_take": (ctypes.c_int, (pointer, buffer, size, ctypes.c_uint64)),
        "gtm_soa": (
            ctypes.c_int, (pointer, buffer, size, buffer, size, pointer, size, number, number),
        ),
        "gtm_secrets": (ctypes.c_int, (pointer, buffer, size, buffer, size, ctypes.c_int, number)),
        "gtm_tallies": (ctypes.POINTER(ctypes.c_uint64), (pointer,)),
        "gtm_dropped": (ctypes.POINTER(ctypes.c_uint64), (pointer,)),
        "gtm_keep": (ctypes.c_int, (pointer, pointer)),
        "gtm_answer": (size, (pointer, buffer, size, buffer, size, number, number, ctypes.c_int, buffer)),
        "gtm_limit": (ctypes.POINTER(ctypes.c_uint64), (pointer, buffer)),
        "gtm_charge": (ctypes.c_int, (pointer, buffer, size, number, buffer, size, number)),
        "gtm_tcp": (pointer, (pointer,)),
        "gtm_offload": (None, (pointer, ctypes.c_int, buffer, size)),
        "gtm_serve": (
            ctypes.c_int, (pointer, ctypes.c_int, pointer, number, ctypes.c_double, number, pointer, pointer),
        ),
        "gtm_turn": (ctypes.c_int, (pointer, ctypes.c_int, number, number, pointer, pointer)),
    }  # fmt: skip
    for name, (result, arguments) in signatures.items():
        function = getattr(library, name)
        function.restype, function.argtypes = result, arguments
    return library


class CompiledLoop:
    """One server's state in C.

    `hash_seed` must be random. `table_rejected` means that C rejected the table's format, so Python answers
    all queries.
    """

    def __init__(self, library: ctypes.CDLL, hash_seed: int, *, cache_bytes: int = CACHE_BYTES) -> None:
        self._lib = library
        self._seed = hash_seed
        self._server = library.gtm_new(cache_bytes)
        if not self._server:
            raise NotBuilt("the compiled loop is out of memory")
        self._table_bytes = b""
        self.table_rejected = False
        self._rotations: dict[int, SharedRotation] = {}
        self._counter_indices: dict[QueryLabels, int] = {}
        self._ip_text_by_packed: dict[bytes, str] = {}
        self._unhandled = (_UnhandledQuery * _BATCH_SIZE)()
        self._drained, self._source_fd = ctypes.c_int(), ctypes.c_int()
        self._udp_fds = (ctypes.c_int * 0)()
        self._reply = ctypes.create_string_buffer(1232)
        self._counters = library.gtm_tallies(self._server)
        self._dropped = library.gtm_dropped(self._server)

    def __del__(self) -> None:
        if getattr(self, "_server", None):
            self._lib.gtm_free(self._server)

    def bind(self, function_name: str) -> Callable[..., Any]:
        """Return a C function with this server as its first argument. The caller must keep the loop alive."""
        return partial(getattr(self._lib, function_name), self._server)

    @property
    def dropped(self) -> int:
        """Responses that could not be sent."""
        return int(self._dropped[0])

    def create_rotation(self, variant_order: Sequence[int]) -> Callable[[], int] | None:
        """Return a shared rotation counter, or None if there are too many variants."""
        return SharedRotation(variant_order) if max(variant_order) < _MAX_VARIANTS else None

    def set_table(self, table: AnswerTable, secrets: ResponderSettings) -> bool:
        """Switch to `table`. Return False if C cannot use it, so that Python must answer all queries."""
        table_bytes = b"" if table.not_ready else table.encoded_body
        self.table_rejected = bool(table_bytes)
        is_accepted = self._lib.gtm_take(self._server, table_bytes or None, len(table_bytes), self._seed)
        self._table_bytes = table_bytes
        self._rotations.clear()
        cookies = secrets.cookies.secrets if secrets.cookies else ()
        if not is_accepted or not self._lib.gtm_secrets(
            self._server, secrets.nsid, len(secrets.nsid), b"".join(cookies), len(cookies),
            secrets.require_cookie, max(secrets.nocookie_size, 512) if secrets.nocookie_size else 0,
        ):  # fmt: skip
            self._lib.gtm_take(self._server, None, 0, 0)
            return False
        for key, zone in table.zones.items():
            self._add_soa(table, key, zone)
        self.table_rejected = False
        return True

    def _add_soa(self, table: AnswerTable, origin: bytes, zone: ZoneTable) -> None:
        """Register the SOA for a zone's negative answers, and the compression pointers to relocate."""
        soa_wire = soa_section(table, zone, 0, None)
        pointers, ttl_offset = _soa_offsets(soa_wire)
        self._lib.gtm_soa(
            self._server, origin, len(origin), soa_wire, len(soa_wire),
            (ctypes.c_uint16 * len(pointers))(*pointers), len(pointers),
            ttl_offset, int.from_bytes(soa_wire[ttl_offset : ttl_offset + 4], "big"),
        )  # fmt: skip

    def add_entry(self, entry: NativeCacheVariant) -> bool:
        """Cache an answer. Return False if the cache is full and must be cleared first."""
        rotation = entry.next_variant_index if isinstance(entry.next_variant_index, SharedRotation) else None
        counter_index = self._counter_index(entry.metric_labels)
        if (
            counter_index is None
            or entry.variant_count > _MAX_VARIANTS
            or (rotation is None and entry.variant_count > 1)
        ):
            return True
        address = ctypes.addressof(rotation.buffer) if rotation is not None else None
        rcode = entry.header[3] & 0xF
        counts = struct.unpack("!HHH", entry.header[6:12])
        c_entry = _CachedAnswerStruct(
            entry.name, entry.records_wire, entry.ede_option, address,
            len(entry.name), len(entry.records_wire), len(entry.ede_option), counter_index,
            entry.qtype, entry.locality_index, entry.variant_count, entry.variant_index,
            *counts, entry.header[2] & 0x7E, rcode, entry.is_steered, entry.requires_dnssec_ok,
        )  # fmt: skip
        if rotation is not None and address is not None:
            self._rotations[address] = rotation
        return bool(self._lib.gtm_keep(self._server, ctypes.byref(c_entry)))

    def set_removed_names(self, removed_names: Sequence[bytes]) -> None:
        """Leave the negative answers to address queries for these names to Python."""
        names = b"".join(removed_names)
        self._lib.gtm_removed(self._server, names, len(names), self._seed)

    def clear(self) -> None:
        """Clear the answer cache."""
        self._lib.gtm_forget(self._server)
        self._rotations.clear()

    def _counter_index(self, metric_labels: QueryLabels) -> int | None:
        """Return the counter index of `metric_labels`, or None if all counters are in use."""
        index = self._counter_indices.get(metric_labels)
        if index is None and 3 * _COUNTED_TYPES + len(self._counter_indices) < _MAX_COUNTERS:
            index = self._counter_indices[metric_labels] = 3 * _COUNTED_TYPES + len(self._counter_indices)
        return index

    def counts(self) -> Iterator[tuple[QueryLabels, int]]:
        """Yield the number of queries answered in C by kind. A kind may appear twice."""
        fixed = (("static", Rcode.NOERROR), ("nodata", Rcode.NOERROR), ("nxdomain", Rcode.NXDOMAIN))
        for group, (decision, rcode) in enumerate(fixed):
            for qtype in range(_COUNTED_TYPES):
                count = self._counters[group * _COUNTED_TYPES + qtype]
                if count:
                    yield (qtype, int(rcode), decision, ""), count
        for labels, index in self._counter_indices.items():
            yield labels, self._counters[index]

    def answer(
        self, query: bytes, packed_client_ip: bytes, now: int, monotonic_s: int = 0, *, over_tcp: bool = False
    ) -> bytes | None:
        """Answer one query from a packed address. Return None if Python must handle it, and empty bytes if a
        rate limit drops the response.
        """
        size = self._lib.gtm_answer(
            self._server, query, len(query), packed_client_ip, len(packed_client_ip), now & 0xFFFFFFFF,
            monotonic_s, over_tcp, self._reply,
        )  # fmt: skip
        if size == _DROPPED:
            return b""
        return self._reply.raw[:size] if size else None

    def serve(self, fd: int, now: int) -> tuple[list[tuple[bytes, UdpPeerAddress]], bool]:
        """Serve queries on a UDP socket. Return the unhandled queries with their senders, and whether the
        socket is drained. If it is not, call again.
        """
        count = self._lib.gtm_turn(
            self._server,
            fd,
            now & 0xFFFFFFFF,
            MAX_QUERIES_PER_CALL,
            self._unhandled,
            ctypes.byref(self._drained),
        )
        unhandled = [self._read_unhandled(self._unhandled[index]) for index in range(count)] if count else []
        return unhandled, bool(self._drained.value)

    def watch(self, udp_fds: Sequence[int]) -> None:
        """Set the UDP sockets that `wait` serves."""
        self._udp_fds = (ctypes.c_int * len(udp_fds))(*udp_fds)

    def wait(self, epoll_fd: int) -> tuple[list[tuple[bytes, UdpPeerAddress]], int]:
        """Serve until a query or another descriptor of `epoll_fd` needs Python.

        Return the unhandled queries and their socket. Returns within about 1 s when idle and 100 ms when
        busy.
        """
        count = self._lib.gtm_serve(
            self._server, epoll_fd, self._udp_fds, len(self._udp_fds), _BUSY_S, MAX_QUERIES_PER_CALL,
            self._unhandled, ctypes.byref(self._source_fd),
        )  # fmt: skip
        return [self._read_unhandled(self._unhandled[index]) for index in range(count)], self._source_fd.value

    def _read_unhandled(self, unhandled_query: _UnhandledQuery) -> tuple[bytes, UdpPeerAddress]:
        query = ctypes.string_at(unhandled_query.query, unhandled_query.size)
        packed = bytes(unhandled_query.address[: unhandled_query.address_size])
        host = self._ip_text_by_packed.get(packed)
        if host is None:
            if len(self._ip_text_by_packed) >= _MAX_HOSTS:
                self._ip_text_by_packed.clear()
            family = socket.AF_INET if len(packed) == 4 else socket.AF_INET6
            host = self._ip_text_by_packed[packed] = socket.inet_ntop(family, packed)
        peer: UdpPeerAddress = (
            (host, unhandled_query.port)
            if len(packed) == 4
            else (host, unhandled_query.port, unhandled_query.flow, unhandled_query.scope_id)
        )
        if unhandled_query.local_size:
            return query, (*peer, bytes(unhandled_query.local[: unhandled_query.local_size]))
        return query, peer


class CompiledRateLimiter:
    """Turns on rate limiting in a compiled loop, and charges Python's responses to the loop's accounts.

    Raises NotBuilt if C cannot represent the limits.
    """

    def __init__(self, loop: CompiledLoop, limits: ResponseRateLimits) -> None:
        self._loop = loop  # keeps the memory of the accounts and counters alive
        self._charge = loop.bind("gtm_charge")
        rates = limits.rates()
        numbers = (*map(rates.get, _KINDS), limits.slip, limits.window_s, limits.v4_prefix, limits.v6_prefix)
        try:
            self._counts = loop.bind("gtm_limit")(_RATE_LIMITS.pack(*numbers, os.urandom(16)))
        except struct.error:
            self._counts = None
        if not self._counts:
            raise NotBuilt("the compiled loop supports rate limit settings only up to 2,147,483,647")

    def charge(
        self, client_network: bytes, kind: ResponseKind, response_key: bytes, now: float
    ) -> RateLimitAction:
        """Decide whether to send, slip or drop a response about `response_key` to `client_network`.

        `now` is monotonic.
        """
        action: int = self._charge(
            client_network, len(client_network), _KINDS.index(kind), response_key, len(response_key), int(now)
        )
        return _ACTIONS[action]

    @property
    def counts(self) -> dict[tuple[ResponseKind, RateLimitAction], int]:
        """The number of limited responses from both C and Python."""
        keys = enumerate(product(_KINDS, _ACTIONS))
        return {key: self._counts[index] for index, key in keys if self._counts[index]}


def load_loop(options: ServerOptions) -> tuple[CompiledLoop, CompiledRateLimiter | None]:
    """Create a worker's compiled loop, and its rate limiter if a limit is set. Raises NotBuilt."""
    if options.compiled_loop == "off":
        raise NotBuilt("disabled in the settings")
    loop = CompiledLoop(load_library(), int.from_bytes(os.urandom(8), "big"))
    return loop, CompiledRateLimiter(loop, options.rates) if options.rates.active() else None


def _soa_offsets(soa_wire: bytes) -> tuple[list[int], int]:
    """Return the offsets of an SOA record's compression pointers and of its TTL."""
    pointers: list[int] = []
    offset = _skip_name(soa_wire, 0, pointers)
    ttl_offset = offset + 4
    offset = _skip_name(soa_wire, offset + 10, pointers)
    _skip_name(soa_wire, offset, pointers)
    return pointers, ttl_offset


def _skip_name(soa_wire: bytes, offset: int, pointer_offsets: list[int]) -> int:
    while length := soa_wire[offset]:
        if length >= 0xC0:
            pointer_offsets.append(offset)
            return offset + 2
        offset += 1 + length
    return offset + 1
