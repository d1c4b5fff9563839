# SPDX-License-Identifier: Apache-2.0
"""Passes real gateways' load reports through the agent's counters, and provides backends that stall."""

import asyncio
from collections import Counter, defaultdict
from contextlib import suppress
from dataclasses import replace

import grpc
from immutables import Map

from gtm.model.vote import WitnessHeartbeat
from gtm.store.world_builder import WorldBuilder
from gtm.xds.server.load_reports import INTERVAL_S
from gtm_agent.signals._calls import CallWriter
from gtm_agent.signals.gateways import GatewaySignals
from gtm_agent.signals.writer import SignalWriter


class SignalFeed:
    """The agents of some sites. Each report counts as `INTERVAL_S`, however often the gateways send one."""

    def __init__(self, sites):
        self._sites, self._values, self._read = sites, {}, Counter()
        self._counters = defaultdict(GatewaySignals)
        self._writers = {name: (SignalWriter(name, self), CallWriter(name, self)) for name in sites}

    def want(self, etcd_key, value):
        self._values[etcd_key] = value

    def drop(self, etcd_key):
        self._values.pop(etcd_key, None)

    def signals(self, cluster):
        self._update()
        return self._counters[cluster].signals

    def add_to(self, world):
        """Return the world with the agents' heartbeats and the records that they have written."""
        self._update()
        heartbeats = {name: WitnessHeartbeat(instance=name, sequence=1) for name in self._sites}
        builder = WorldBuilder(replace(world, heartbeats=Map(heartbeats)))
        for key, value in self._values.items():
            builder.put(key, value, 1)
        world = builder.finish(1)
        assert not world.rejected
        return world

    def _update(self):
        for name, site in self._sites.items():
            counters, (signal_writer, call_writer) = self._counters[name], self._writers[name]
            for load in site.loads[self._read[name] :]:
                self._read[name] += 1
                now_s = self._read[name] * INTERVAL_S
                counters.record(name, replace(load, attempts_interval_s=INTERVAL_S), now_s, [name])
                signal_writer.update(counters.signals, now_s)
                call_writer.update(counters.calls.samples, now_s)


async def stall_http(backend, stack):
    """Replace a backend by a server that sends its response headers and no body."""

    async def serve(reader, writer):
        with suppress(asyncio.IncompleteReadError, ConnectionError):
            await reader.readuntil(b"\r\n\r\n")
            writer.write(b"HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\n")
            await reader.read()
        writer.close()

    await backend.close()
    stack.callback((await asyncio.start_server(serve, backend.address, backend.port)).close)


async def stall_grpc(backend, stack, *, stalls):
    """Replace a backend by a gRPC server that sends one message, and then stalls or ends the stream."""

    async def watch(_request, _context):
        yield b"first"
        if stalls:
            await asyncio.Event().wait()

    methods = {"Watch": grpc.unary_stream_rpc_method_handler(watch)}
    server = grpc.aio.server(handlers=(grpc.method_handlers_generic_handler("Status", methods),))
    await backend.close()
    backend.port = server.add_insecure_port(f"{backend.address}:0")
    await server.start()
    stack.push_async_callback(server.stop, None)
