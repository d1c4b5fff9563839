# SPDX-License-Identifier: Apache-2.0
"""The load generator: a request succeeds only if a backend responds, and slow hops get more time."""

import asyncio
from types import SimpleNamespace

import msgspec
import pytest
from dnslib import DNSRecord

from gtm.identity.ca.authority import Authority
from gtm.lab.backend import BackendBehavior, LabBackendServer
from gtm.lab.load import (
    FIRST_ATTEMPT_TIMEOUT_S,
    EgressCaller,
    ExternalClient,
    LoadConfig,
    LoadGenerator,
    LoggedRequest,
)
from gtm.runtime.waiting import cancel_and_wait
from tests.support.ports import free_port


@pytest.mark.parametrize(
    ("body", "good"),
    [
        (b'{"cluster": "eu", "zone": "a", "endpoint": "127.0.10.11"}', True),
        (b'{"cluster": ""}', False),
        (b"{}", False),
        (b"", False),
        (b"not found", False),
    ],
)
def test_only_a_backends_own_words_count_as_an_answer(body: bytes, good: bool) -> None:
    request = LoggedRequest(at=1.0, kind="egress", source="eu", target="web.shop.global")
    assert LoadGenerator.note_backend(request, body) is good
    assert bool(request.cluster) is good


async def first_record(tmp_path, **sources):
    """Run a load until it has written a record, and return that record."""
    ca_file = tmp_path / "ca.pem"
    ca_file.write_bytes(Authority.create(tmp_path / "ca", "lab.test").bundle().pem())
    empty = {"callers": (), "clients": (), "nameservers": (), "dns_hosts": (), "dns_per_second": 0}
    config = LoadConfig(**empty | sources, ca_file=str(ca_file), records="", max_pending=1)
    lines = asyncio.Queue()
    running = asyncio.create_task(
        LoadGenerator(config, SimpleNamespace(write=lines.put_nowait, flush=int)).run()
    )
    try:
        while (record := msgspec.json.decode(await lines.get(), type=LoggedRequest)).kind == "dropped":
            pass
        return record
    finally:
        await cancel_and_wait(running)


async def test_a_slow_gateway_gets_more_time_if_the_other_is_down(tmp_path):
    backend = LabBackendServer("eu", "a", BackendBehavior(service_time_s=2 * FIRST_ATTEMPT_TIMEOUT_S))
    slow, down = f"127.0.0.1:{await backend.start()}", f"127.0.0.1:{free_port()}"
    caller = EgressCaller(source="eu", gateways=(down, slow), authorities=("web",), per_second=20, paused="")
    record = await first_record(tmp_path, callers=(caller,))
    await backend.stop()
    assert record.ok
    assert record.hops == [f"http://{address}/" for address in (slow, down, slow)]


async def test_a_lost_query_is_repeated(tmp_path):
    class Server(asyncio.DatagramProtocol):
        received = 0

        def datagram_received(self, data, peer):
            self.received += 1
            if self.received > 1:
                transport.sendto(DNSRecord.parse(data).reply().pack(), peer)

    listen = asyncio.get_running_loop().create_datagram_endpoint
    transport, _ = await listen(Server, local_addr=("127.0.0.1", 0))
    server = f"127.0.0.1:{transport.get_extra_info('sockname')[1]}"
    client = ExternalClient(source="eu", address="127.0.0.1", host="web.test", ports={}, per_second=0.001)
    record = await first_record(
        tmp_path, clients=(client,), nameservers=(server,), dns_hosts=("web.test",), dns_per_second=20
    )
    transport.close()
    assert (record.ok, record.hops) == (True, [server, server])
