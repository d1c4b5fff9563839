# SPDX-License-Identifier: Apache-2.0
"""Drive the real retry loops through a long outage in virtual time.

Each scenario replaces only the call that reaches the peer. The short run passes the 1,024th failure, at
which `2**failures` stops fitting a float. `make soak-retries` runs 100,000 failures.
"""

import asyncio
import logging
import os
from types import SimpleNamespace

import pytest
import structlog
from prometheus_client import CollectorRegistry

from gtm.api.client import ApiUnreachable
from gtm.cli import watch
from gtm.dns.supervisor.alias_resolver import AliasResolver
from gtm.dns.supervisor.pool import WorkerPool
from gtm.dns.supervisor.worker_process import WorkerSlot, WorkerUnresponsive
from gtm.dns.tools.client import QueryFailed
from gtm.identity.ca.operations import identity_request
from gtm.identity.sources import workload_api as identity_workload_api
from gtm.identity.sources.renewal import renew_identities
from gtm.kubernetes import informer
from gtm.kubernetes.kubeconfig import CredentialsError
from gtm.kubernetes.plugins import CachedCredentialPlugin
from gtm.manager.outputs import xds_handover as handover
from gtm.manager.outputs.dns import AnswerOutput
from gtm.manager.outputs.publication_runner import PublicationMetrics, PublicationRunner
from gtm.manager.outputs.publication_source import PublicationSource
from gtm.manager.planning.cycle import Cycle
from gtm.manager.planning.world_cache import WorldSaver
from gtm.manager.tasks import bundle_refresh
from gtm.manager.tasks.audit_check import AuditWatch
from gtm.model.document import Federation
from gtm.model.errors import ConfigError, StoreUnavailable, WireError
from gtm.model.ids import ServiceKey
from gtm.model.world import World
from gtm.monitor.witness.heartbeat_lease import HeartbeatLease
from gtm.monitor.witness.loop import WitnessLoop
from gtm.monitor.witness.settings import WitnessTiming
from gtm.runtime.retry import Backoff
from gtm.runtime.supervision import TaskSupervisor
from gtm.store.etcd import channel
from gtm.store.etcd import store as etcd
from gtm.store.etcd.store import EtcdClientConfig, EtcdStore
from gtm.store.etcd.watch import WatchStalled
from gtm.store.follower import Follower
from gtm.store.leader_election import Election, leading_gauge
from gtm.store.memory import MemoryStore
from gtm.sync import controller
from gtm.sync.kubernetes_client import ClusterObjects
from gtm.xds.assignment.client import AssignmentClient
from gtm.xds.assignment.placement import ManagerConnection, Rebalancer
from gtm_agent.kubernetes import import_controller as importer
from gtm_agent.kubernetes import leader_election
from gtm_agent.reporting.etcd_writer import ReportPublisher
from gtm_agent.sources.kubernetes.status_writer import ExportStatusWriter
from tests.support.pki import make_pki
from tests.support.virtual_time import run_in_virtual_time

FAILURES = int(os.environ.get("OUTAGE_FAILURES", "1500"))
SCENARIOS = {}


class Outage:
    """Counts attempts and the longest delay between two. The attempt after the last failure ends the run."""

    def __init__(self, failures, folder, monkeypatch):
        self.failures, self.folder, self.monkeypatch = failures, folder, monkeypatch
        self.attempts, self.last_at, self.longest_s = 0, 0.0, 0.0
        self.now = asyncio.get_running_loop().time
        self.over = asyncio.get_running_loop().create_future()

    def attempt(self):
        now = self.now()
        self.longest_s, self.last_at = max(self.longest_s, now - self.last_at), now
        self.attempts += 1
        if self.attempts == self.failures + 1:
            self.over.set_result(None)

    def raising(self, error, *details):
        def fail(*_arguments, **_keywords):
            self.attempt()
            raise error(*details)

        return fail


def scenario(cap_s):
    """Register a loop, with the longest delay that it may leave between two attempts."""

    def register(function):
        SCENARIOS[function.__name__] = function, cap_s
        return function

    return register


@scenario(cap_s=2)
async def retried_call(outage):
    await Backoff().call(outage.raising(OSError), retry_on=OSError)


@scenario(cap_s=5)
async def witness(outage):
    store = MemoryStore()
    store.list = outage.raising(StoreUnavailable)
    identity = make_pki(outage.folder).manager()
    loop = WitnessLoop("eu", "eu", store, identity, World, WitnessTiming(), CollectorRegistry())
    await loop._write_votes()


@scenario(cap_s=5)
async def agent_publisher(outage):
    store, registry = MemoryStore(), CollectorRegistry()
    tenure = HeartbeatLease("eu", store, 10, registry)
    tenure.write = outage.raising(StoreUnavailable)
    publisher = ReportPublisher("eu", store, tenure, registry)
    publisher.want("clusters/eu/profile", b"{}")
    publisher.open()
    await publisher.run()


@scenario(cap_s=2)
async def follower_listing(outage):
    store = MemoryStore()
    store.list = outage.raising(StoreUnavailable)
    await Follower(store, registry=CollectorRegistry())._list()


@scenario(cap_s=2)
async def follower_epoch_write(outage):
    store = MemoryStore()
    store.commit = outage.raising(StoreUnavailable)
    await Follower(store, registry=CollectorRegistry())._reconcile(
        await store.list(), history_regressed=False
    )


@scenario(cap_s=60)
async def audit_watch(outage):
    store = MemoryStore()
    store.list = outage.raising(StoreUnavailable)
    await AuditWatch(store, SimpleNamespace(world=World(), connected=True)).run()


@scenario(cap_s=handover.MAX_DISCONNECT_INTERVAL_S)
async def agent_handover(outage):
    """The loop looks every 10 s instead of every second, which saves 27 turns for each failure."""
    outage.monkeypatch.setattr(handover, "POLL_INTERVAL_S", 10.0)
    await handover.disconnect_agents_while_offline(lambda: False, lambda _reason: outage.attempt())


@scenario(cap_s=3)
async def election(outage):
    store = MemoryStore()
    store.list = outage.raising(StoreUnavailable)
    await Election(store, "role", "m1", leading_gauge(CollectorRegistry())).run()


def etcd_store(request_timeout_s=5.0):
    return EtcdStore(
        EtcdClientConfig(("127.0.0.1:1",), request_timeout_s=request_timeout_s), CollectorRegistry()
    )


@scenario(cap_s=1)
async def etcd_request(outage):
    pool = etcd_store(request_timeout_s=1e9)._pool
    pool._attempt = outage.raising(channel.AttemptFailed, channel.EtcdErrorClass.NOT_EXECUTED, "refused")
    await pool.request("Range", None, is_idempotent=True)


@scenario(cap_s=2)
async def etcd_watch(outage):
    store = etcd_store()
    store.list = outage.raising(StoreUnavailable)
    await anext(store.follow())


@scenario(cap_s=2)
async def etcd_stalled_watch(outage):
    async def listing(*_arguments, **_keywords):
        return await MemoryStore().list()

    outage.monkeypatch.setattr(etcd, "watch", outage.raising(WatchStalled, "stalled"))
    store = etcd_store()
    store._read_header = store.list = listing
    async for _ in store.follow():
        pass


@scenario(cap_s=informer._MAX_WAIT_S)
async def kubernetes_informer(outage):
    api = SimpleNamespace(send=outage.raising(ConnectionRefusedError))
    await informer.Informer(api, informer.WatchedResource("pods", ("/api/v1/pods",), dict), print).run()


@scenario(cap_s=1)
async def kubernetes_lease(outage):
    api = SimpleNamespace(get=outage.raising(ConnectionRefusedError))
    await leader_election.LeaseElection(api, ServiceKey("gtm", "agent"), "a", "", CollectorRegistry()).wait()


@scenario(cap_s=leader_election.RENEW_INTERVAL_S)
async def kubernetes_lease_renewal(outage):
    api = SimpleNamespace(patch=outage.raising(ConnectionRefusedError))
    await leader_election.LeaseElection(
        api, ServiceKey("gtm", "agent"), "a", "", CollectorRegistry()
    ).keep_renewing()


@scenario(cap_s=5)
async def kubernetes_pod_label(outage):
    api = SimpleNamespace(patch=outage.raising(ConnectionRefusedError))
    await leader_election.LeaseElection(
        api, ServiceKey("gtm", "agent"), "a", "pod", CollectorRegistry()
    )._set_pod_label("true")


@scenario(cap_s=importer.RETRY_DELAY_S)
async def kubernetes_import_controller(outage):
    registry, fail = CollectorRegistry(), outage.raising(ConnectionRefusedError)

    async def write_service(*_arguments):
        fail()

    controller = importer.Importer(None, tuple, print, informer.InformerMetrics(registry), registry)
    controller._imports, controller._write_service = {}, write_service
    controller._mark_dirty([ServiceKey("shop", "web")])
    await controller._reconcile_forever()


@scenario(cap_s=10)
async def kubernetes_credential_plugin(outage):
    """The plugin runs when a request needs it, so the scenario makes a request whenever a run is allowed."""
    plugin = CachedCredentialPlugin(outage.raising(CredentialsError, "failed"))
    while not outage.over.done():
        await plugin.renew()
        asyncio.get_running_loop().advance_to(plugin._not_before)


@scenario(cap_s=5)
async def kubernetes_status_writer(outage):
    inventory = SimpleNamespace(errors={}, errors_by_object=dict, warnings_by_object=dict)
    writer = ExportStatusWriter(None, inventory, str)
    writer._write = outage.raising(ConnectionRefusedError)
    writer.collect_errors()
    await writer.run()


@scenario(cap_s=3)
async def kubernetes_sync(outage):
    follower = controller.SyncController(ClusterObjects(None), None, "eu", "")
    follower._caches, follower._reconcile = (), outage.raising(ApiUnreachable)
    await follower.run()


@scenario(cap_s=15)
async def xds_client(outage):
    credentials = outage.raising(ConfigError, ["expired"])
    client = AssignmentClient(["127.0.0.1:1", "127.0.0.1:2"], credentials, "m", "eu", CollectorRegistry())
    await client.run(print, lambda: None)


@scenario(cap_s=320)
async def search_for_a_better_manager(outage):
    async def locate(*_arguments, **_keywords):
        return b'{"manager": "m2", "ranking": ["m1", "m2"]}'

    current = ManagerConnection("m2", SimpleNamespace(unary_unary=lambda _method: locate))
    await Rebalancer(["m1"], outage.raising(ConfigError, ["expired"])).find_better(current, lambda: None)


@scenario(cap_s=30)
async def supervised_task(outage):
    await TaskSupervisor(CollectorRegistry()).keep_running("part", outage.raising(RuntimeError))


@scenario(cap_s=60)
async def state_saver(outage):
    follower = SimpleNamespace(world=World(), connected=False, change_callbacks=[])
    file = SimpleNamespace(save=outage.raising(OSError))
    saver = WorldSaver(file, follower, CollectorRegistry())
    saver._is_due = lambda _world: True
    await saver.run()


@scenario(cap_s=60)
async def dns_publication(outage):
    election = SimpleNamespace(leading=True)
    document = SimpleNamespace(
        metadata=SimpleNamespace(name="p"), spec=SimpleNamespace(recheck=300, lease_s=None)
    )
    source = PublicationSource(election, lambda: True, None, Cycle())
    runner = PublicationRunner(document, source, None, PublicationMetrics(CollectorRegistry()), lambda: None)
    runner._publish = outage.raising(OSError)
    runner.wake()
    await runner.run()


@scenario(cap_s=30)
async def dns_answer_table(outage):
    output = AnswerOutput(None, CollectorRegistry(), state_age_s=float)
    output._compile_and_publish = outage.raising(OSError)
    output.publish(Cycle())
    await output.run()


@scenario(cap_s=66)
async def federation_polling(outage):
    """The one-second scheduler is left out: it would take 60 turns for each failure."""
    follower, election = SimpleNamespace(world=World()), SimpleNamespace(publish_notes=lambda *_: None)
    refresh = bundle_refresh.BundleRefresh(MemoryStore(), follower, "us.test", election, CollectorRegistry())
    refresh._fetch = outage.raising(bundle_refresh.FetchFailed, "refused")
    endpoint = {"url": "https://127.0.0.1:1/", "profile": "https_web"}
    document = {"metadata": {"name": "f"}, "spec": {"trustDomain": "eu.test", "bundleEndpoint": endpoint}}
    watch = bundle_refresh._BundlePollState(Federation.model_validate(document), 0.0)
    while not outage.over.done():
        await refresh._poll(watch)
        asyncio.get_running_loop().advance_to(watch.next_poll_at)


@scenario(cap_s=30)
async def workload_api(outage):
    outage.monkeypatch.setattr(identity_workload_api, "fetch_svids", outage.raising(WireError, "unreadable"))
    await identity_workload_api.WorkloadSource(outage.folder / "socket", {}).run()


@scenario(cap_s=60)
async def identity_renewal(outage):
    class Requests(list):
        def __iter__(self):
            outage.attempt()
            return super().__iter__()

    request = identity_request("eu.test", "agent", "eu", outage.folder / "agent")
    await renew_identities(outage.folder / "missing", Requests([request]))


@scenario(cap_s=5.15)
async def dns_worker_supervision(outage):
    async def silent(*_arguments):
        raise WorkerUnresponsive

    slot = WorkerSlot(0, outage.folder, (), lambda *_: None, list, "")
    slot._exchange, slot._start = silent, outage.raising(WorkerUnresponsive)
    await slot.supervise()


@scenario(cap_s=0.03)
async def dns_table_delivery(outage):
    await WorkerPool._sync_worker(
        None, SimpleNamespace(send_command=outage.raising(WorkerUnresponsive)), None, has_table_changed=True
    )


@scenario(cap_s=10)
async def alias_lookup(outage):
    resolver = AliasResolver([("127.0.0.1", 1)])
    resolver._query = outage.raising(QueryFailed, "silent")
    resolver.set_targets([b"\1a\0"])
    await resolver.run(print)


@scenario(cap_s=1)
async def cli_watch(outage):
    await watch._listen(SimpleNamespace(events=outage.raising(ApiUnreachable)), asyncio.Event())


@pytest.fixture(autouse=True)
def no_logging():
    before = structlog.get_config()
    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(logging.CRITICAL))
    yield
    structlog.configure(**before)


async def drive(run, failures, folder, monkeypatch):
    outage = Outage(failures, folder, monkeypatch)
    task = asyncio.create_task(run(outage))
    await asyncio.wait({task, outage.over}, return_when=asyncio.FIRST_COMPLETED)
    if task.done():
        task.result()
    task.cancel()
    await asyncio.gather(task, return_exceptions=True)
    return outage


@pytest.mark.parametrize("name", SCENARIOS)
def test_a_loop_keeps_retrying_at_its_cap(name, tmp_path, monkeypatch):
    run, cap_s = SCENARIOS[name]
    outage = run_in_virtual_time(drive(run, FAILURES, tmp_path, monkeypatch))
    assert outage.attempts > FAILURES
    assert outage.longest_s <= cap_s * 1.001, "recovery would be slow"
    assert outage.last_at / FAILURES >= cap_s / 4, "the loop does not back off"
