# SPDX-License-Identifier: Apache-2.0
"""After a reboot, a record in the site's own etcd opens the cluster only if no other site has taken over."""

import asyncio
from contextlib import AsyncExitStack

import pytest
from aiohttp import web
from prometheus_client import CollectorRegistry

from gtm.identity.mtls.ssl_context import server_ssl_context
from gtm.model.document import Witness
from gtm.model.ids import ServiceKey
from gtm.model.lineage import Lineage, Takeover
from gtm.model.single_active import ActiveRecord
from gtm.monitor.witness.peer_lineages import LINEAGES_PATH, PeerLineages
from gtm.runtime.waiting import cancel_and_wait
from gtm.store import keys
from gtm.store.codec import encode
from gtm.store.etcd.channel import EtcdClientConfig
from gtm.store.etcd.fenced_store import FencedEtcdStore
from gtm.store.known_lineages import KnownLineages
from gtm.store.protocol import Put
from gtm_agent.gateways.active_records import ActiveRecords
from tests.support.etcd import EtcdCluster, patient_store
from tests.support.gateway_world import cluster_document
from tests.support.pki import cluster_trust_domain, make_pki
from tests.support.ports import free_port
from tests.support.waiting import until

pytestmark = pytest.mark.integration

DB = ServiceKey("shop", "db")


async def write_fleet(etcd, us_port):
    documents = [cluster_document(name, cluster_trust_domain(name)) for name in ("eu", "us")]
    # The tie-breaker never responds.
    for site, port in (("eu", free_port()), ("us", us_port), ("tie-breaker", free_port())):
        spec = {"site": site, "region": site, "ready": f"127.0.0.1:{port}"}
        documents.append(Witness.model_validate({"metadata": {"name": f"manager-{site}"}, "spec": spec}))
    puts = [Put(keys.document(document.key), encode(document)) for document in documents]
    puts.append(Put(keys.service_report("us", DB), b"{}"))
    store = patient_store(etcd.endpoints)
    await store.commit((), [*puts, Put(keys.active(DB), encode(ActiveRecord(cluster="eu", change_id="1")))])
    await store.close()


@pytest.mark.parametrize("has_taken_over", [False, True])
async def test_the_record_is_trusted_once_the_other_site_denies_a_takeover(tmp_path, has_taken_over):
    pki, port = make_pki(tmp_path, ["eu"]), free_port()
    async with EtcdCluster() as etcd, AsyncExitStack() as stack:
        await write_fleet(etcd, port)
        lineages, obstacles = KnownLineages(), []
        store = FencedEtcdStore(EtcdClientConfig(etcd.endpoints), CollectorRegistry(), lineages)
        stack.push_async_callback(store.close)
        records = ActiveRecords("eu", lambda: obstacles.append(records.obstacle(DB, "1")))
        assert "quorum" in records.obstacle(DB, "1")
        running = records.run(store, lineages, PeerLineages(lineages, pki.agent("eu")).ask_all)
        stack.push_async_callback(cancel_and_wait, asyncio.create_task(running))
        await until(lambda: "site us does not respond" in records.obstacle(DB, "1"))
        assert all(obstacles)

        at_us, app = KnownLineages(), web.Application()
        if has_taken_over:
            at_us.learn([Lineage(id="t", epoch=2, takeover=Takeover(id="t", site="us"))])
        app.router.add_get(LINEAGES_PATH, PeerLineages(at_us, pki.manager()).handle)
        runner = web.AppRunner(app)
        await runner.setup()
        stack.push_async_callback(runner.cleanup)
        await web.TCPSite(runner, "127.0.0.1", port, ssl_context=server_ssl_context(pki.manager())).start()
        if has_taken_over:
            await until(lambda: "site us took over" in obstacles[-1])
            assert all(obstacles)
        else:
            await until(lambda: not obstacles[-1])
        assert records.obstacle(DB, "a change in a saved assignment")
