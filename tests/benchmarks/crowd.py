# SPDX-License-Identifier: Apache-2.0
"""A large made-up fleet in a real etcd: clusters that beat and report, each gateway at an address of its own.

Managers, DNS nodes, agents and gateways have all of it to plan, to probe, to answer for and to route to. Its
reports change all the while, so planners always have something to solve. No service of it runs.
"""

import asyncio
import itertools
import random
import ssl
import time
from asyncio import StreamReader, StreamWriter
from collections.abc import AsyncIterator, Iterator, Mapping
from contextlib import asynccontextmanager, suppress
from ipaddress import IPv4Address, ip_network
from pathlib import Path

import msgspec

from gtm.identity.ca.authority import Authority, write_identity
from gtm.identity.spiffe_id import gateway_id, gateway_server_name
from gtm.lab.topology import DNS_ORIGIN
from gtm.model.document import GlobalService
from gtm.model.errors import StoreUnavailable
from gtm.model.report import ClusterProfile, ServiceReport
from gtm.model.vote import WitnessHeartbeat
from gtm.store import keys
from gtm.store.codec import StoreRecord, encode
from gtm.store.protocol import Put, Store
from gtm.store.state_file import records_of
from tests.benchmarks.routing_worlds import Size, large_world

DOORS = ip_network("127.77.0.0/16")
"""Where gateways of the crowd answer witnesses, at the ports that the made-up world says."""
AT_ONCE = 100
BEAT_EVERY_S = 5.0
CHANGES_PER_S = 2.0


class Crowd:
    """So many services in so many clusters. Its hearts have to beat before it is written and ever after."""

    def __init__(self, size: Size) -> None:
        self.world = large_world(size)
        self._names = sorted(self.world.profiles)
        doors = DOORS.hosts()
        self._records = {key: _answered(record, doors) for key, record in records_of(self.world)}
        self._contexts: dict[str, ssl.SSLContext] = {}

    @classmethod
    def parse(cls, text: str) -> Crowd:
        """Of `1000x97`."""
        services, _, clusters = text.partition("x")
        return cls(Size(services=int(services), clusters=int(clusters)))

    async def beat(self, store: Store) -> None:
        """Until cancelled."""
        for number in itertools.count(10):
            beat = WitnessHeartbeat(
                instance="crowd",
                sequence=number,
                round=number,
                connected_round=number,
                wall_time_s=time.time(),
            )
            with suppress(StoreUnavailable):  # as an agent does, try again with the next heartbeat
                await _put(store, {keys.heartbeat(name): beat for name in self._names})
            await asyncio.sleep(BEAT_EVERY_S)

    @asynccontextmanager
    async def gateways(self, folder: Path) -> AsyncIterator[None]:
        """Have all gateways say that they are ready, each under its own identity."""
        for name in self._names:
            authority = Authority.create(folder / name / "authority", f"{name}.test")
            write_identity(folder / name, authority.issue(gateway_id(f"{name}.test", name)))
            self._records[keys.bundle(name)] = authority.bundle_json()
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(folder / name / "svid.pem", folder / name / "key.pem")
            self._contexts[gateway_server_name(name)] = context
        inward = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        inward.sni_callback = self._become
        servers = [
            await asyncio.start_server(_ready, gateway.addresses[0], port, ssl=context)
            for profile in self._profiles()
            for gateway in profile.gateways
            for port, context in ((gateway.ports.ingress, inward), (gateway.ports.public, None))
        ]
        try:
            yield
        finally:
            for server in servers:
                server.close()

    def _profiles(self) -> list[ClusterProfile]:
        return [record for record in self._records.values() if isinstance(record, ClusterProfile)]

    def _become(self, connection: ssl.SSLObject, name: str | None, _: ssl.SSLContext) -> None:
        connection.context = self._contexts[name or ""]

    async def settle(self, store: Store) -> int:
        """Write the fleet; returns the revision at which all of it stands."""
        return await _put(store, self._records)

    async def change(self, store: Store) -> None:
        """Let some endpoints of a service in a cluster fall ill or recover, until cancelled."""
        reports = {key: found for key, found in self._records.items() if isinstance(found, ServiceReport)}
        draw, drawn = random.Random(1), sorted(reports)
        while True:
            key = draw.choice(drawn)
            parts = tuple(
                msgspec.structs.replace(part, healthy=draw.randint(3, part.total))
                for part in reports[key].localities
            )
            await _put(store, {key: msgspec.structs.replace(reports[key], localities=parts)})
            await asyncio.sleep(1 / CHANGES_PER_S)


def _answered(record: StoreRecord, doors: Iterator[IPv4Address]) -> StoreRecord:
    """Services with a host that the lab's DNS nodes answer for, gateways where somebody answers."""
    if isinstance(record, ClusterProfile):
        there = tuple(
            msgspec.structs.replace(each, addresses=(str(next(doors)),)) for each in record.gateways
        )
        return msgspec.structs.replace(record, gateways=there)
    if not isinstance(record, GlobalService):
        return record
    hosts = {"hosts": (f"{record.metadata.name}.{DNS_ORIGIN}",)}
    return record.model_copy(update={"spec": record.spec.model_copy(update=hosts)})


async def _ready(reader: StreamReader, writer: StreamWriter) -> None:
    """Answers every request; a TLS handshake where plain HTTP is spoken as Envoy does."""
    with suppress(OSError, EOFError):
        while await reader.readexactly(1) != b"\x16":
            await reader.readuntil(b"\r\n\r\n")
            writer.write(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n")
        writer.write(b"HTTP/1.1 400 Bad Request\r\nconnection: close\r\n\r\n")
    writer.close()


async def _put(store: Store, records: Mapping[str, StoreRecord]) -> int:
    puts, revision = [Put(key, encode(record)) for key, record in records.items()], 0
    for start in range(0, len(puts), AT_ONCE):
        revision = (await store.commit((), puts[start : start + AT_ONCE])).revision
    return revision
