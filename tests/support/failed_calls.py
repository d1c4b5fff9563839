# SPDX-License-Identifier: Apache-2.0
"""Passes real gateways' load reports through the agent's counters, and provides backends that stall."""

import asyncio
from collections import Counter, defaultdict
from dataclasses import replace
from datetime import UTC, datetime

import grpc
import pytest

from gtm.federation.status import trust_bundle_statuses, with_failed_calls
from gtm.incidents.compute import compute_incidents
from gtm.incidents.facts import LocalProcessHealth
from gtm.model.ids import ServiceKey
from gtm.model.persistent_map import Map
from gtm.model.vote import WitnessHeartbeat
from gtm.routing.calls import describe_calls
from gtm.store.world_builder import WorldBuilder
from gtm.xds.gateway import bootstrap
from gtm.xds.gateway.attempt_stats import can_count_attempts
from gtm.xds.server.load_reports import INTERVAL_S
from gtm_agent.signals._calls import CallWriter
from gtm_agent.signals._change_watches import SeenChange
from gtm_agent.signals._responses import ResponseWriter
from gtm_agent.signals.gateways import GatewaySignals
from gtm_agent.signals.writer import SignalWriter
from tests.support.envoy import eventually
from tests.support.skips import not_applicable
from tests.support.stream_server import StreamServer


class SignalFeed:
    """The agents of some sites. Each report counts as `INTERVAL_S`, however often the gateways send one."""

    def __init__(self, sites):
        self._sites, self._values, self._read = sites, {}, Counter()
        self._counters = defaultdict(GatewaySignals)
        self._writers = {name: (SignalWriter(name, self), CallWriter(name, self)) for name in sites}
        self._response_writers = {name: ResponseWriter(name, self) for name in sites}
        self.writes = Counter()

    def note_change(self, change):
        """Let every agent see the audit record of a RecentChange, just after its last report."""
        self._update()
        for name in self._sites:
            now_s = self._read[name] * INTERVAL_S
            seen = SeenChange(change.record, now_s, change.affects, change.intended, change.undoes)
            self._counters[name].responses.note_change(seen)

    def want(self, etcd_key, value):
        self.writes[etcd_key] += 1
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
                self._response_writers[name].update(counters.responses.report)


def report_frequently(monkeypatch):
    """Make gateways report five times a second. `SignalFeed` counts each report as a whole interval."""
    render = bootstrap.render_stats_sink
    monkeypatch.setattr(bootstrap, "render_stats_sink", lambda **fields: render(**fields, interval_s=0.2))


def skip_without_signals(site):
    if not can_count_attempts(site.extensions):
        pytest.skip(not_applicable("Envoy 1.36 reports no signals"))


class Observer:
    """The agents' counts and a manager's incidents for one mesh."""

    def __init__(self, mesh, send):
        self.mesh, self.send, self.incidents = mesh, send, []
        self.feed = SignalFeed(mesh.sites)

    @property
    def world(self):
        return self.feed.add_to(self.mesh.fleet.world())

    async def until(self, expected):
        """Send requests until the error incidents are exactly those with these IDs and texts."""

        async def matches():
            await self.send()
            facts = LocalProcessHealth(previous_incidents=tuple(self.incidents))
            found = compute_incidents(self.world, self.mesh.fleet.plan(), facts)
            self.incidents = [each for each in found if each.kind == "service-errors"]
            texts = {each.id: f"{each.summary} {each.effect} {each.next_step}" for each in self.incidents}
            return texts.keys() == expected.keys() and all(expected[id_] in texts[id_] for id_ in texts)

        try:
            await eventually(matches, f"the incidents are {expected}")
        except AssertionError as error:
            error.add_note(f"found: {self.incidents}")
            raise

    async def stays_quiet(self, reports=10):
        """Send requests for this many reports of each gateway, during which no error incident may open."""
        ends = [(site, len(site.loads) + reports) for site in self.mesh.sites.values()]

        async def has_ended():
            await self.send()
            found = compute_incidents(self.world, self.mesh.fleet.plan())
            assert [each.summary for each in found if each.kind.endswith("-errors")] == []
            return all(len(site.loads) >= end for site, end in ends)

        await eventually(has_ended, "the gateways have reported")

    def explanation(self, service):
        return "\n".join(text for _, text in describe_calls(self.world, ServiceKey.parse(service)))

    def partner_state(self):
        statuses = with_failed_calls(
            trust_bundle_statuses(self.world, "control", datetime.now(UTC)), self.world
        )
        return next(status.state for status in statuses if status.federation)


async def stall_http(backend, stack):
    """Replace a backend by a server that sends its response headers and no body."""

    async def serve(reader, writer):
        await reader.readuntil(b"\r\n\r\n")
        writer.write(b"HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\n")
        await reader.read()

    await backend.close()
    await stack.enter_async_context(StreamServer(serve, backend.address, backend.port))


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
