# SPDX-License-Identifier: Apache-2.0
"""Receives and answers UDP datagrams in batches, with one system call in each direction.

Python's socket module lacks recvmmsg(2) and sendmmsg(2), so ctypes calls the C library's. The kernel writes
each peer's address into a buffer and reads it from there for the response, so no address becomes text.
"""

import ctypes
import mmap
import socket
import struct
from collections.abc import Sequence
from ipaddress import ip_address

BATCH_SIZE = 64
_MAX_DATAGRAM_BYTES = 4096
_OFFSETS = tuple(range(0, BATCH_SIZE * _MAX_DATAGRAM_BYTES, _MAX_DATAGRAM_BYTES))

_IP_PKTINFO = 8
"""The Linux value, which Python's socket module does not define."""

_PEER_FORMATS = {socket.AF_INET: "4x4s8x", socket.AF_INET6: "8x16s4x"}
"""The address within an IPv4 or IPv6 socket address of the kernel."""
_PKTINFO_BYTES = {socket.AF_INET: 12, socket.AF_INET6: 20}
_INT_BYTES = ctypes.sizeof(ctypes.c_uint)

ReturnPath = tuple[bytes, ...]
"""A datagram's source address, and its packet info if the socket has a wildcard address."""

_libc = ctypes.CDLL(None)
_recvmmsg, _sendmmsg = _libc.recvmmsg, _libc.sendmmsg


class _Header(ctypes.Structure):
    """`struct msghdr`, as the kernel defines it."""

    _fields_ = (
        ("name", ctypes.c_void_p),
        ("name_size", ctypes.c_uint),
        ("vectors", ctypes.c_void_p),
        ("vector_count", ctypes.c_size_t),
        ("control", ctypes.c_void_p),
        ("control_size", ctypes.c_size_t),
        ("flags", ctypes.c_int),
    )


class _Message(ctypes.Structure):
    """`struct mmsghdr`."""

    _fields_ = (("header", _Header), ("size", ctypes.c_uint))


_MESSAGE_BYTES = ctypes.sizeof(_Message)


def _address_of(buffer: mmap.mmap) -> int:
    return ctypes.addressof(ctypes.c_char.from_buffer(buffer))


def _allocate(size: int) -> mmap.mmap:
    """Return zeroed memory that never moves, and whose slices are bytes."""
    return mmap.mmap(-1, size, mmap.MAP_PRIVATE)


def _column(buffer: mmap.mmap, offset: int, row_bytes: int) -> memoryview:
    """Return a view of the 32-bit field at `offset` in each row."""
    return memoryview(buffer).cast("I")[offset // _INT_BYTES :: row_bytes // _INT_BYTES]


def _row(buffer: mmap.mmap, index: int) -> slice:
    row_bytes = len(buffer) // BATCH_SIZE
    return slice(index * row_bytes, (index + 1) * row_bytes)


class MessageArray:
    """The argument of recvmmsg or sendmmsg: `count` messages with one buffer each.

    Message i uses the i-th equal part of `data`, `peers` and `controls`. `capacities[i]` limits its data, and
    the kernel reports in `sizes[i]` how many bytes it transferred.
    """

    def __init__(self, count: int, data: mmap.mmap, peers: mmap.mmap, controls: mmap.mmap | None) -> None:
        self._buffers = data, peers, controls  # the kernel follows pointers into these
        vector_bytes = 2 * ctypes.sizeof(ctypes.c_void_p)
        vectors, messages = _allocate(count * vector_bytes), _allocate(count * _MESSAGE_BYTES)
        starts = memoryview(vectors).cast("L")[0::2]
        self.capacities = memoryview(vectors).cast("L")[1::2]
        self.sizes = _column(messages, _Message.size.offset, _MESSAGE_BYTES)
        self._messages = (_Message * count).from_buffer(messages)
        for index, message in enumerate(self._messages):
            self.capacities[index] = len(data) // count
            starts[index] = _address_of(data) + index * self.capacities[index]
            header = message.header
            header.vectors, header.vector_count = _address_of(vectors) + index * vector_bytes, 1
            header.name_size = len(peers) // count
            header.name = _address_of(peers) + index * header.name_size
            if controls is not None:
                header.control_size = len(controls) // count
                header.control = _address_of(controls) + index * header.control_size

    def receive(self, fd: int) -> int:
        """Return the number of datagrams received. An error, such as one from ICMP, gives 0."""
        count: int = _recvmmsg(fd, self._messages, len(self._messages), 0, None)
        return count if count > 0 else 0

    def send(self, fd: int, start: int, end: int) -> int:
        """Send the messages from `start` to just before `end`, and return how many the kernel rejected."""
        rejected = 0
        while start < end:
            first = ctypes.byref(self._messages, start * _MESSAGE_BYTES)
            sent = _sendmmsg(fd, first, end - start, 0)
            if sent <= 0:
                sent = 1
                rejected += 1
            start += sent
        return rejected


class BatchSocket:
    """A bound, non-blocking UDP socket. It replies from the address that was queried (RFC 2181 section 4.1).

    A wildcard socket learns that address from each query's packet info, and passes it back with the response.
    """

    def __init__(self, sock: socket.socket) -> None:
        self._sock = sock
        self._fd = sock.fileno()
        peer_format = _PEER_FORMATS[sock.family]
        self._peer_readers = [struct.Struct(peer_format * count) for count in range(BATCH_SIZE + 1)]
        self._peers = _allocate(self._peer_readers[BATCH_SIZE].size)
        self._ports = memoryview(self._peers).cast("H")[1 :: struct.calcsize(peer_format) // 2]
        self._data = _allocate(BATCH_SIZE * _MAX_DATAGRAM_BYTES)
        self._interface_columns: tuple[memoryview, memoryview] | None = None
        is_wildcard = ip_address(sock.getsockname()[0]).is_unspecified
        controls = self._enable_packet_info() if is_wildcard else None
        self._path_buffers = (self._peers,) if controls is None else (self._peers, controls)
        self._incoming = MessageArray(BATCH_SIZE, self._data, self._peers, controls)
        self._outgoing = MessageArray(BATCH_SIZE, self._data, self._peers, controls)

    def _enable_packet_info(self) -> mmap.mmap:
        """Return the buffer for packet info. Routing picks the interface, except for link-local peers."""
        row_bytes = socket.CMSG_SPACE(_PKTINFO_BYTES[self._sock.family])
        controls, start = _allocate(BATCH_SIZE * row_bytes), socket.CMSG_LEN(0)
        if self._sock.family == socket.AF_INET6:
            self._sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_RECVPKTINFO, 1)
            scope_ids = _column(self._peers, 24, len(self._peers) // BATCH_SIZE)
            self._interface_columns = _column(controls, start + 16, row_bytes), scope_ids
        else:
            self._sock.setsockopt(socket.IPPROTO_IP, _IP_PKTINFO, 1)
            zeros = memoryview(bytes(BATCH_SIZE * _INT_BYTES)).cast("I")
            self._interface_columns = _column(controls, start, row_bytes), zeros
        return controls

    def fileno(self) -> int:
        return self._fd

    def close(self) -> None:
        self._fd = -1
        self._sock.close()

    def receive(self) -> tuple[list[bytes], tuple[bytes, ...]]:
        """Return up to `BATCH_SIZE` waiting datagrams, and the packed source address of each.

        A datagram from port 0 wants no response (RFC 768), and is returned empty.
        """
        count = self._incoming.receive(self._fd)
        data = self._data
        sizes = self._incoming.sizes
        datagrams = [data[(offset := _OFFSETS[index]) : offset + sizes[index]] for index in range(count)]
        if 0 in (ports := self._ports[:count].tolist()):
            datagrams = [datagram if port else b"" for datagram, port in zip(datagrams, ports, strict=True)]
        return datagrams, self._peer_readers[count].unpack_from(self._peers)

    def return_path(self, index: int) -> ReturnPath:
        """Return what `reply_later` needs to answer this datagram of the last `receive`."""
        return tuple(buffer[_row(buffer, index)] for buffer in self._path_buffers)

    def reply_later(self, paths: Sequence[ReturnPath], responses: Sequence[bytes]) -> int:
        """Like `reply`, for up to `BATCH_SIZE` datagrams of any earlier `receive`."""
        for index, path in enumerate(paths):
            for buffer, part in zip(self._path_buffers, path, strict=True):
                buffer[_row(buffer, index)] = part
        return self.reply(responses)

    def reply(self, responses: Sequence[bytes]) -> int:
        """Send a response to each datagram of the last `receive`, except where the response is empty.

        Return how many the kernel rejected, for lack of a route or of buffer space. Their clients will retry.
        """
        if self._interface_columns is not None:
            interfaces, wanted = self._interface_columns
            interfaces[: len(responses)] = wanted[: len(responses)]
        outgoing, data = self._outgoing, self._data
        capacities = outgoing.capacities
        unsent = rejected = 0
        for index, response in enumerate(responses):
            if response:
                size = capacities[index] = len(response)
                offset = _OFFSETS[index]
                data[offset : offset + size] = response
            else:
                rejected += outgoing.send(self._fd, unsent, index)
                unsent = index + 1
        return rejected + outgoing.send(self._fd, unsent, len(responses))
