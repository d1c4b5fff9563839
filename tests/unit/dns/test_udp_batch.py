# SPDX-License-Identifier: Apache-2.0
"""Each response of a batch reaches its own client, from the address that the client queried."""

import select
import socket
from contextlib import ExitStack, closing
from ipaddress import ip_address

import pytest

from gtm.dns.transport.udp import bind_shared_socket
from gtm.dns.transport.udp_batch import BATCH_SIZE, BatchSocket

TOO_LARGE_FOR_SLOT = 5000


def receive(server: BatchSocket):
    select.select([server], [], [])
    return server.receive()


@pytest.mark.parametrize("bound", ["127.0.0.1", "0.0.0.0", "::1", "::"])
def test_responses_reach_their_clients_across_batches_and_gaps(bound):
    with ExitStack() as stack:
        sock = bind_shared_socket(bound, 0, socket.SOCK_DGRAM)
        server, clients = stack.enter_context(closing(BatchSocket(sock))), []
        for number in range(BATCH_SIZE + 10):
            source = "::1" if ":" in bound else f"127.0.1.{number + 1}"
            target = {"0.0.0.0": f"127.0.2.{number + 1}", "::": "::1"}.get(bound, bound)
            client = stack.enter_context(socket.socket(sock.family, socket.SOCK_DGRAM))
            client.bind((source, 0))
            client.connect((target, sock.getsockname()[1]))  # it then accepts no other sender
            client.send(bytes([number]) * (100 - number))
            clients.append(client)
        received = 0
        while received < len(clients):
            queries, sources = receive(server)
            assert sources == tuple(
                ip_address(clients[query[0]].getsockname()[0]).packed for query in queries
            )
            assert server.reply([query * 3 if query[0] % 5 > 1 else b"" for query in queries]) == 0
            received += len(queries)
        assert server.receive() == ([], ())
        for number, client in enumerate(clients):
            if number % 5 > 1:
                assert client.recv(4096) == bytes([number]) * 3 * (100 - number)
            else:
                assert not select.select([client], [], [], 0)[0]


def test_empty_and_oversized_datagrams_leave_their_neighbours_intact():
    sock = bind_shared_socket("127.0.0.1", 0, socket.SOCK_DGRAM)
    with closing(BatchSocket(sock)) as server, socket.socket(type=socket.SOCK_DGRAM) as client:
        for datagram in (b"", b"x" * TOO_LARGE_FOR_SLOT, b"last"):
            client.sendto(datagram, sock.getsockname())
        queries = []
        while len(queries) < 3:
            queries += receive(server)[0]
        assert queries == [b"", b"x" * 4096, b"last"]


def test_a_rejected_response_is_counted_and_the_others_are_sent():
    sock = bind_shared_socket("127.0.0.1", 0, socket.SOCK_DGRAM)
    with closing(BatchSocket(sock)) as server, socket.socket(type=socket.SOCK_DGRAM) as client:
        for datagram in (b"first", b"rejected", b"last"):
            client.sendto(datagram, sock.getsockname())
        rejected = received = 0
        while received < 3:
            queries, _ = receive(server)
            if b"rejected" in queries:
                port_offset = 16 * queries.index(b"rejected") + 2
                server._peers[port_offset : port_offset + 2] = bytes(2)  # the kernel sends nothing to port 0
            rejected += server.reply(queries)
            received += len(queries)
        assert (rejected, client.recv(99), client.recv(99)) == (1, b"first", b"last")
