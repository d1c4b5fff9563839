# SPDX-License-Identifier: Apache-2.0
"""Cut links: real packets on loopback, dropped by who sends them, for as long as somebody wants it."""

import asyncio
import secrets

import pytest

from gtm.lab.faults.network_partition import NetworkPartitioner, partition_unsupported_reason
from gtm.lab.topology import make_topology
from tests.support.waiting import until

pytestmark = pytest.mark.skipif(
    bool(partition_unsupported_reason()), reason=partition_unsupported_reason() or "never"
)
HELD = "exec 3<>/dev/tcp/127.0.12.1/{port}; echo up; read -r line <&3; echo $line"
TRIES = "exec 3<>/dev/tcp/127.0.12.1/{port}; echo up"


class Peer:
    """A server of ap that remembers who came; `call` runs a client as a process of a site."""

    def __init__(self, links: NetworkPartitioner) -> None:
        self.links = links
        self.clients: list[asyncio.StreamWriter] = []
        self.port = 0

    async def accept(self, _reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.clients.append(writer)

    async def call(self, site: str, script: str) -> asyncio.subprocess.Process:
        return await asyncio.create_subprocess_exec(
            *("bash", "-c", script.format(port=self.port)),
            stdout=asyncio.subprocess.PIPE,
            group=self.links.unix_group_id(site),
        )


async def test_a_cut_link_carries_nothing_until_it_is_mended() -> None:
    peer = Peer(NetworkPartitioner(make_topology(lambda _address: 1), secrets.token_hex(8)))
    server = await asyncio.start_server(peer.accept, "127.0.12.1", 0)
    peer.port = server.sockets[0].getsockname()[1]
    held = await peer.call("eu", HELD)
    assert held.stdout is not None
    assert await held.stdout.readline() == b"up\n"
    mend = await peer.links.cut("ap", ["eu"])
    try:
        tried = await peer.call("eu", TRIES)
        for site in ("us", "ap"):
            assert (await (await peer.call(site, TRIES)).communicate())[0] == b"up\n"
        await until(lambda: len(peer.clients) == 3)
        assert tried.returncode is None
        assert len(peer.clients) == 3
    finally:
        await mend()
    # What was under way goes on, as TCP does once a cable is back.
    assert (await tried.communicate())[0] == b"up\n"
    await until(lambda: len(peer.clients) == 4)
    peer.clients[0].write(b"late\n")
    assert (await held.communicate())[0] == b"late\n"
    for client in peer.clients:
        client.close()
    server.close()
