# SPDX-License-Identifier: Apache-2.0
"""An agent that cannot see its cluster opens an incident with the cause."""

import asyncio
from contextlib import asynccontextmanager

import msgspec
import pytest
from prometheus_client import CollectorRegistry

from gtm.incidents.control_plane import LocalProcessHealth, process_incidents
from gtm.kubernetes.client import KubernetesApi, KubernetesApiError
from gtm.model.vote import WitnessHeartbeat
from gtm.runtime.waiting import cancel_and_wait
from gtm_agent.sources.kubernetes.source import KubernetesSource
from tests.support.ingress_world import world
from tests.support.virtual_time import run_in_virtual_time

_FORBIDDEN = KubernetesApiError(403, 'User "gtm-agent" cannot list resource')


class Api(KubernetesApi):
    """Has no ServiceExport CRD, and forbids the optional list of namespaces."""

    def __init__(self):
        super().__init__(None)
        self.error = None

    async def send(self, method, path, response_type, body=None, **_):
        if self.error or "/namespaces" in path:
            raise (self.error or _FORBIDDEN).with_traceback(None)
        if "serviceexports" in path:
            raise KubernetesApiError(404, "not found")
        item = {"metadata": {"name": "web", "resourceVersion": "1"}, "addressType": "IPv4"}
        listed = {"metadata": {"resourceVersion": "1"}, "items": [item]}
        return msgspec.json.decode(msgspec.json.encode(listed), type=response_type)

    @asynccontextmanager
    async def watch(self, path, accept_header, timeout_s):
        if self.error:
            raise self.error.with_traceback(None)
        yield self._events()

    async def _events(self):
        await asyncio.sleep(2)
        yield b'{"type": "BOOKMARK", "object": {"metadata": {"resourceVersion": "1"}}}'


def incidents_of(source):
    alerts = source.alerts()
    heartbeat = WitnessHeartbeat(
        instance="eu",
        sequence=1,
        task_alerts=tuple(map(str, alerts)),
        task_alert_kinds=tuple(alert.kind.value for alert in alerts),
    )
    state = world()
    state = state.evolve(heartbeats=state.heartbeats.set("eu", heartbeat))
    return [each for each in process_incidents(state, LocalProcessHealth()) if "kubernetes" in each.kind]


@pytest.mark.parametrize("is_restarted", [False, True])
@pytest.mark.parametrize(
    ("error", "cause"), [(_FORBIDDEN, "HTTP 403: User"), (ConnectionRefusedError(), "ConnectionRefusedError")]
)
def test_a_lasting_failure_is_an_incident_until_it_ends(error, cause, is_restarted):
    async def scenario():
        api = Api()
        source = KubernetesSource(api, CollectorRegistry())
        task = asyncio.create_task(source.run(lambda _: None))
        if not is_restarted:
            await asyncio.sleep(60)
        api.error = error
        await asyncio.sleep(20)
        assert not incidents_of(source), "an API server's restart is no incident"
        await asyncio.sleep(20)
        (incident,) = incidents_of(source)
        assert (incident.id, incident.clusters) == ("kubernetes-unreadable/eu", ("eu",))
        assert "endpointslices" in incident.summary
        assert cause in incident.summary
        api.error = None
        await asyncio.sleep(60)
        assert not incidents_of(source)
        await cancel_and_wait(task)

    run_in_virtual_time(scenario())
