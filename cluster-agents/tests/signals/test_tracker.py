# SPDX-License-Identifier: Apache-2.0
"""A cluster reports signals from its gateways only if every connected Envoy counts attempts."""

import asyncio
import json
from pathlib import PurePath

import pytest
from prometheus_client import CollectorRegistry

from gtm.model.ids import ServiceKey
from gtm.model.locality import Locality
from gtm.xds.gateway.bootstrap import render_bootstrap
from gtm.xds.protocol.client_status import ClientStatus
from gtm.xds.server.load_reports import LocalAttemptCounts
from gtm.xds.server.snapshot_cache import SnapshotCache
from gtm_agent.gateways.replica_set import GatewayReplicas
from gtm_agent.health.observer import ObservedService
from gtm_agent.probes.prometheus import AgentPrometheusClient
from gtm_agent.services import DiscoveredService
from gtm_agent.signals.gateways import GatewaySignals
from gtm_agent.signals.tracker import SignalTracker
from tests.support.signal_traffic import CountingStore, report
from tests.support.waiting import until

WEB = ServiceKey("shop", "web")
BUILT_IN = frozenset({"envoy.access_loggers.stats", "envoy.access_loggers.extension_filters.cel"})


def extensions(*, load_reports):
    bootstrap = render_bootstrap(
        node_id="gw",
        cluster="eu",
        trust_domain="eu.test",
        locality=Locality(),
        agent_address="127.0.0.1:1",
        identity_source=PurePath("/identity"),
        admin_address="127.0.0.1:2",
        send_load_reports=load_reports,
    )
    return BUILT_IN | {each["name"] for each in json.loads(bootstrap)["node"]["extensions"]}


@pytest.mark.parametrize(
    "older", [BUILT_IN, extensions(load_reports=False)], ids=["no-markers", "no-load-reports"]
)
async def test_one_envoy_without_signals_means_no_data(older):
    gateway, store = GatewayReplicas("gw", SnapshotCache(), lambda: None), CountingStore()
    services = {WEB: ObservedService(DiscoveredService(key=WEB, ports=()), ())}
    tracker = SignalTracker(
        {"gw": gateway}, lambda: services, AgentPrometheusClient(None), CollectorRegistry()
    )

    def connect(node, built_with):
        gateway.set_extensions(node, built_with)
        gateway.record_status(node, ClientStatus(connected=True))

    def has_data_after_a_report():
        tracker.record("gw.new", report([LocalAttemptCounts(WEB, "", "local", 0, [100])]))
        return bool(store.values)

    task = asyncio.create_task(tracker.run("eu", store))
    try:
        connect("gw.new", extensions(load_reports=True))
        await until(has_data_after_a_report)
        connect("gw.old", older)
        await until(lambda: not has_data_after_a_report())
        gateway.record_status("gw.old", ClientStatus(connected=False))
        await until(has_data_after_a_report)
    finally:
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)
        gateway.close()


def test_the_first_signal_comes_once_every_connected_envoy_has_reported():
    signals, load = GatewaySignals(), report([LocalAttemptCounts(WEB, "", "local", 0, [100])])
    signals.record("gw.a", load, 1.0, ["gw.a", "gw.b"])
    assert not signals.signals
    signals.record("gw.b", load, 2.0, ["gw.a", "gw.b"])
    assert signals.signals[WEB].attempts == 200
