# SPDX-License-Identifier: Apache-2.0
"""Fleet states with single-active services, and agents that report their gates without gateways."""

from contextlib import aclosing

import msgspec
from msgspec.structs import replace

from gtm.model.document import GlobalService, Routing
from gtm.model.ids import ServiceKey
from gtm.model.override import Action
from gtm.model.report import FailingEndpoint, ServiceReport
from gtm.model.single_active import ActiveRecord, GateReport
from gtm.store import codec, keys
from gtm.store.fold import restore_world
from gtm.store.protocol import Put
from tests.support.fleet_records import report, service
from tests.unit.routing import worlds

DB, QUEUE = ServiceKey("shop", "db"), ServiceKey("shop", "queue")
CLUSTERS = ("eu", "us", "ap")


def fleet(active="eu", mode="manual", *, group="data", **record_fields):
    """shop/db and shop/queue form a group. shop/web is an ordinary service."""
    records = {}
    for key in (DB, QUEUE):
        document = service(Routing(strategy="failover", order=CLUSTERS, single_active=mode))
        metadata = document.metadata.model_copy(update={"name": key.name})
        spec = document.spec.model_copy(update={"hosts": (f"{key.name}.example.com",), "group": group})
        document = document.model_copy(update={"metadata": metadata, "spec": spec})
        records[keys.document(document.key)] = document
        if active:
            records[keys.active(key)] = ActiveRecord(cluster=active, change_id="first", **record_fields)
        for name in CLUSTERS:
            gate = GateReport(change_id="first" if active else "", is_open=name == active)
            records[keys.service_report(name, key)] = replace(report(name), gate=gate)
    return restore_world(worlds.world(healthy=dict.fromkeys(CLUSTERS, 10)), records)


def tcp_fleet(mode, active="eu", routing=None, **spec):
    """Like `fleet`, but shop/db has a TCP port and no group, as `singleActive: leader` requires."""
    spec = {"hosts": ["db.example.com"], "ports": [{"name": "db", "port": 5432, "protocol": "TCP"}]} | spec
    spec["routing"] = {"strategy": "failover", "order": CLUSTERS, "singleActive": mode} | (routing or {})
    document = GlobalService.model_validate({"metadata": {"namespace": "shop", "name": "db"}, "spec": spec})
    return restore_world(fleet(active, group=None), {keys.document(document.key): document})


def with_reports(world, cluster, services=(DB, QUEUE), **fields):
    reports = {key: replace(world.services[key][cluster], **fields) for key in services}
    return restore_world(world, {keys.service_report(cluster, key): new for key, new in reports.items()})


def with_resource(world, resource):
    return restore_world(world, {keys.document(resource.key): resource})


def with_spec(world, key, routing=(), **spec):
    fields = world.global_services()[key].model_dump(mode="json", by_alias=True, exclude_unset=True)
    fields["spec"] |= spec | {"routing": fields["spec"]["routing"] | dict(routing)}
    return with_resource(world, GlobalService.model_validate(fields))


def without_reports(world, cluster, services=(DB, QUEUE)):
    remaining = {key: world.services[key].delete(cluster) for key in services}
    return world.evolve(services=world.services.update(remaining))


def failing(world, *clusters, reason="HTTP 503"):
    for name in clusters:
        endpoint = FailingEndpoint(address="127.0.0.1", port=5432, reason=reason)
        world = with_reports(world, name, localities=report(name, 1, 0).localities, failing=(endpoint,))
    return world


def silent(world, cluster):
    return world.evolve(heartbeats=world.heartbeats.delete(cluster))


def forced_down(world, cluster, **fields):
    override = worlds.override(Action.FORCE_DOWN, cluster, **fields)["x"]
    return world.evolve(overrides=world.overrides.set(cluster, override))


async def report_gates(store, clusters):
    """Confirm every change of a record in these clusters, until cancelled."""
    async with aclosing(store.follow("active/")) as updates:
        async for update in updates:
            for change in getattr(update, "changes", ()):
                record = msgspec.json.decode(change.value, type=ActiveRecord)
                for name in clusters:
                    await _report_gate(
                        store, name, ServiceKey.parse(change.key.removeprefix("active/")), record
                    )


async def _report_gate(store, cluster, key, record):
    gate = GateReport(change_id=record.change_id, is_open=record.cluster == cluster and not record.switchover)
    for entry in (await store.list(keys.service_report(cluster, key))).entries:
        stored = msgspec.json.decode(entry.value, type=ServiceReport)
        await store.commit([], [Put(entry.key, codec.encode(replace(stored, gate=gate)))])
