# SPDX-License-Identifier: Apache-2.0
"""Events on Ingresses whose hosts DNS does not serve, from a real etcd to a real API server."""

import asyncio

import pytest
from prometheus_client import CollectorRegistry

from gtm.kubernetes.client import KubernetesApi
from gtm.model.document import GlobalService
from gtm.model.ids import ServiceKey
from gtm.model.ledger import HostOwner
from gtm.store import codec, keys
from gtm.store.protocol import Put
from gtm_agent.kubernetes._host_events import HostEventWriter
from gtm_agent.sources.kubernetes.source import KubernetesSource
from tests.integration.kubernetes.world import AGENT, NEEDS_PLANE
from tests.support.etcd import patient_store
from tests.support.gateway_world import cluster_document
from tests.support.ingress_world import EU, report, zone
from tests.support.waiting import until_answered

pytestmark = [
    pytest.mark.integration,
    pytest.mark.asyncio(loop_scope="session"),
    pytest.mark.kubernetes,
    NEEDS_PLANE,
]
INGRESSES = "/apis/networking.k8s.io/v1/namespaces/shop/ingresses"
HOST_BY_INGRESS = {
    "served": "served.example.com",
    "listed": "listed.example.net",
    "zoneless": "zoneless.example.org",
    "rival": "bank.example.com",
}


def ingress(name, host):
    default = {"service": {"name": "web", "port": {"number": 80}}}
    metadata = {"name": name, "labels": {"gtm.internal/export": "true"}}
    return {"metadata": metadata, "spec": {"defaultBackend": default, "rules": [{"host": host}]}}


def records():
    """example.net takes no discovered hosts, but a GlobalService of another name lists the one in it."""
    closed = zone(origin="example.net", clusterHosts=False, records=[])
    closed = closed.model_copy(update={"metadata": closed.metadata.model_copy(update={"name": "closed"})})
    spec = {"hosts": [HOST_BY_INGRESS["listed"]], "ports": [{"name": "http", "port": 80}]}
    listing = GlobalService.model_validate({"metadata": {"namespace": "shop", "name": "other"}, "spec": spec})
    for document in (zone(), closed, listing, cluster_document("eu", "eu.test")):
        yield keys.document(document.key), document
    for name, host in HOST_BY_INGRESS.items():
        yield keys.service_report("eu", ServiceKey("shop", name)), report(*EU, hosts=(host,))
    yield keys.host_owner(HOST_BY_INGRESS["rival"]), HostOwner(namespace="bank", clusters=("us",))


async def test_only_an_ingress_whose_host_is_not_served_gets_an_event_with_the_reason(cluster):
    store = patient_store(cluster.etcd.endpoints, prefix="/host-events/")
    messages = {}

    async def has_two_events():
        events = await cluster.api.get(
            "/api/v1/namespaces/shop/events?fieldSelector=reason=HostNotServed", dict
        )
        messages.update({event["involvedObject"]["name"]: event["message"] for event in events["items"]})
        return {"zoneless", "rival"} <= messages.keys()

    try:
        await store.commit([], [Put(key, codec.encode(record)) for key, record in records()])
        for name, host in HOST_BY_INGRESS.items():
            await cluster.post(INGRESSES, ingress(name, host))
        async with KubernetesApi(cluster.plane.kubeconfig(AGENT)) as api, asyncio.TaskGroup() as group:
            source = KubernetesSource(api, CollectorRegistry(), ["ingress"])
            writer = HostEventWriter("eu", store, api, source.objects_serving)
            tasks = [group.create_task(source.run(lambda _: None)), group.create_task(writer.run())]
            await until_answered(has_two_events, pause_s=0.3)
            for task in tasks:
                task.cancel()
    finally:
        await store.close()
        for name in HOST_BY_INGRESS:
            await cluster.api.delete(f"{INGRESSES}/{name}")
    assert messages.keys() == {"zoneless", "rival"}
    assert "zoneless.example.org is in no DnsZone" in messages["zoneless"]
    assert "bank.example.com belongs to namespace bank" in messages["rival"]
