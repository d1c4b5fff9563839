# SPDX-License-Identifier: Apache-2.0
"""An order from etcd to its end, without a gateway: health reports are frozen, and catch up."""

import asyncio
import time
from pathlib import Path

import msgspec
import pytest
from prometheus_client import CollectorRegistry

from gtm.identity.signed_text import sign
from gtm.model.document.drill_plan import ErrorFault
from gtm.model.drill_order import ORDER_LIFETIME_S, PURPOSE, DrillReport, FaultOrder
from gtm.monitor.witness.heartbeat_lease import HeartbeatLease
from gtm.store import keys
from gtm.store.memory import MemoryStore
from gtm.store.protocol import Delete, Put
from gtm.xds.gateway.bootstrap_markers import MARKERS
from gtm.xds.gateway.log_control import LOG_CONTROL
from gtm.xds.protocol.client_status import ClientStatus
from gtm.xds.server.snapshot_cache import SnapshotCache
from gtm_agent.drills.faults import FaultInjector
from gtm_agent.drills.orders import DrillOrderExecutor
from gtm_agent.drills.verify import OrderRejected
from gtm_agent.gateways.replica_set import GatewayReplicas
from gtm_agent.reporting.etcd_writer import ReportPublisher
from tests.support.pki import make_pki
from tests.support.waiting import until_answered

REPORT = "clusters/eu/services/shop/web"


async def test_frozen_reports_catch_up_when_the_fault_ends(tmp_path: Path) -> None:
    pki, store, registry = make_pki(tmp_path, ["eu"]), MemoryStore(), CollectorRegistry()
    tenure = HeartbeatLease("eu", store, 15, registry)
    publisher = ReportPublisher("eu", store, tenure, registry)
    hands = FaultInjector(tenure, publisher, {}, None, [], list)
    orders = DrillOrderExecutor("eu", ("freeze",), store, pki.agent("eu"), tenure, publisher, hands, registry)
    now_s, place = time.time(), f"{keys.drill_orders('eu')}d-1"
    fault: dict[str, object] = {"fault": "freeze", "cluster": "eu"}
    order = FaultOrder(
        drill="d", number=1, cluster="eu", fault=fault, signed_s=now_s, until_s=now_s + ORDER_LIFETIME_S
    )
    signed = sign(pki.manager().current(), PURPOSE, msgspec.json.encode(order).decode())

    async def stands(key: str, part: bytes) -> bool:
        return any(part in entry.value for entry in (await store.list(key)).entries)

    async with asyncio.TaskGroup() as group:
        tasks = [group.create_task(publisher.run())]
        await publisher.listed.wait()
        orders.restore()
        publisher.want(REPORT, b"two")
        publisher.open()
        tasks.append(group.create_task(orders.run()))
        await until_answered(lambda: stands(REPORT, b"two"))
        await store.commit([], [Put(place, msgspec.json.encode(signed))])
        await until_answered(lambda: stands(keys.drill_report("eu"), b"health reports are frozen"))
        publisher.want(REPORT, b"one")
        await tenure.beat()  # the agent beats on
        assert await stands(REPORT, b"two")
        await store.commit([], [Delete(place)])
        await until_answered(lambda: stands(REPORT, b"one"))
        await until_answered(lambda: stands(keys.drill_report("eu"), b'"ended":true'))
        for task in tasks:
            task.cancel()
    report = msgspec.json.decode(
        (await store.list(keys.drill_report("eu"))).entries[0].value, type=DrillReport
    )
    assert report.allow == ("freeze",)
    await store.close()


async def test_one_replica_below_the_minimum_version_rejects_a_gateway_fault() -> None:
    store, registry = MemoryStore(), CollectorRegistry()
    heartbeat = HeartbeatLease("eu", store, 15, registry)
    publisher = ReportPublisher("eu", store, heartbeat, registry)
    gateway = GatewayReplicas("gw", SnapshotCache(), lambda: None)
    injector = FaultInjector(heartbeat, publisher, {"gw": gateway}, None, [], dict)
    fault = ErrorFault(fault="error", cluster="eu")

    gateway.set_extensions("gw.current", MARKERS)
    gateway.record_status("gw.current", ClientStatus(connected=True))
    assert (await injector.prepare(fault, (), is_resumed=False)).description.endswith("at gw")

    gateway.set_extensions("gw.old", MARKERS - {LOG_CONTROL})
    gateway.record_status("gw.old", ClientStatus(connected=True))
    with pytest.raises(OrderRejected, match="gw: the bootstrap is older than the minimum version"):
        await injector.prepare(fault, (), is_resumed=False)
    await store.close()
