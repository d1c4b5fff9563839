# SPDX-License-Identifier: Apache-2.0
"""What clusters export, written into one of them: the behaviours that KEP-1645 publishes, as a table.

From reports to objects with the real parts: the planner, an assignment, the agent's importer with the rights
of its role alone, and a real API server.
"""

import asyncio
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager

import pytest
from prometheus_client import CollectorRegistry

from gtm.kubernetes.client import NOT_FOUND, KubernetesApi, KubernetesApiError
from gtm.kubernetes.informer import InformerMetrics
from gtm.manager.planning.cycle import Cycle, next_cycle
from gtm.model.document import GlobalService
from gtm.model.ids import Position, ServiceKey
from gtm.model.multicluster_service import Export, ExportedPort, GatewayAddressesOnPort
from gtm.model.persistent_map import Map
from gtm.model.report import (
    ClusterProfile,
    EndpointAddress,
    HeadlessEndpointShard,
    LocalityHealth,
    ServicePort,
    ServiceReport,
)
from gtm.model.world import World
from gtm.runtime.waiting import cancel_and_wait
from gtm.xds.resource import XdsSnapshot
from gtm.xds.snapshot import build_snapshot
from gtm_agent.kubernetes.import_controller import Importer
from gtm_agent.kubernetes.service_import import contains_desired
from gtm_agent.sources.kubernetes.source import KubernetesSource
from tests.integration.kubernetes.world import AGENT, NEEDS_PLANE, Cluster
from tests.support.gateway_world import cluster_document, gateway, service_document
from tests.support.waiting import until, until_answered

pytestmark = [
    pytest.mark.integration,
    pytest.mark.kubernetes,
    pytest.mark.asyncio(loop_scope="session"),
    NEEDS_PLANE,
]

HTTP, UDP = ExportedPort(name="http", port=80), ExportedPort(name="voice", port=5060, transport="UDP")
SQL = ExportedPort(name="tcp", port=5432)
OLD, NEW = "2026-01-01T00:00:00Z", "2026-02-01T00:00:00Z"
GATEWAY = GatewayAddressesOnPort(port=9080, addresses=("10.244.8.1", "10.244.8.2"))
Tree = dict[str, object]


def assignment(
    revision: int,
    exports: Mapping[str, Export],
    endpoints: Mapping[str, str] | None = None,
    *written: GlobalService,
) -> XdsSnapshot:
    """Cluster eu's, when `exports` by cluster are all that there is of shop/db; `endpoints` by cluster."""
    key = ServiceKey("shop", "db")
    speaks = {"http": "HTTP", "tcp": "TCP"}
    reports = {
        cluster: ServiceReport(
            localities=(LocalityHealth(total=1, healthy=1),),
            ports=tuple(
                ServicePort(name=port.name, port=port.port, protocol=speaks[port.name])
                for port in export.ports
                if port.transport == "TCP"
            ),
            export=export,
        )
        for cluster, export in exports.items()
    }
    shards = {
        (cluster, "0"): HeadlessEndpointShard(endpoints=(EndpointAddress(address=address, hostname="db-0"),))
        for cluster, address in (endpoints or {}).items()
    }
    documents = [*(cluster_document(cluster, f"{cluster}.test") for cluster in ("eu", "us")), *written]
    world = World(
        position=Position(1, revision),
        documents=Map({document.key: document for document in documents}),
        services=Map({key: Map(reports)}) if reports else Map(),
        endpoints=Map({key: Map(shards)}) if shards else Map(),
        profiles=Map({"us": ClusterProfile(gateways=(gateway("us-1", "192.0.2.7", public=8443),))}),
    )
    cycle = next_cycle(Cycle(), world)
    return build_snapshot(cycle.world, cycle.plan, "eu")


class Consumer:
    """A cluster that imports, and short ways to look at it."""

    def __init__(self, cluster: Cluster, importer: Importer, registry: CollectorRegistry) -> None:
        self._cluster = cluster
        self._registry = registry
        self.importer = importer
        self.doors: tuple[GatewayAddressesOnPort, ...] | None = (GATEWAY,)

    def metric(self, name: str, label: str) -> float:
        """A metric with one label, by its value."""
        found = (one for each in self._registry.collect() for one in each.samples)
        return next((one.value for one in found if one.name == name and label in one.labels.values()), 0.0)

    async def get(self, kind: str, name: str) -> Tree | None:
        base = {
            "serviceimports": "/apis/multicluster.x-k8s.io/v1beta1",
            "endpointslices": "/apis/discovery.k8s.io/v1",
            "services": "/api/v1",
        }[kind]
        try:
            return await self._cluster.api.get(f"{base}/namespaces/shop/{kind}/{name}", dict)
        except KubernetesApiError as error:
            if error.code != NOT_FOUND:
                raise
            return None

    async def until(self, kind: str, name: str, wanted: object) -> Tree:
        """The object once it has all of `wanted`."""
        found: Tree | None = None

        async def so() -> bool:
            nonlocal found
            found = await self.get(kind, name)
            return found is not None and contains_desired(found, wanted)

        try:
            await until_answered(so)
        except TimeoutError as error:
            error.add_note(f"{kind} {name} is {found}, not {wanted}")
            raise
        assert found is not None
        return found

    async def until_gone(self, *names: tuple[str, str]) -> None:
        async def so() -> bool:
            return not any([await self.get(kind, name) for kind, name in names])

        await until_answered(so)


@asynccontextmanager
async def consumer(cluster: Cluster) -> AsyncIterator[Consumer]:
    registry = CollectorRegistry()
    api = KubernetesApi(cluster.plane.kubeconfig(AGENT))
    importer = Importer(
        api,
        lambda: made.doors,
        lambda _: None,
        InformerMetrics(registry),
        registry,
    )
    made = Consumer(cluster, importer, registry)
    running = asyncio.create_task(importer.run())
    try:
        yield made
        assert not running.done()
    finally:
        running.cancel()
        await asyncio.gather(running, return_exceptions=True)
        await api.close()


def spec(kind: str, *ports: Tree, **more: object) -> Tree:
    return {"spec": {"type": kind, "ports": list(ports), **more}}


def ready(status: str, reason: str) -> Tree:
    return {"conditions": [{"type": "Ready", "status": status, "reason": reason}]}


HTTP_PORT = {"name": "http", "port": 80, "protocol": "TCP"}


@pytest.mark.parametrize(
    ("section", "exports", "wanted"),
    [
        ("Importing Services", {"us": Export(since=OLD, ports=(HTTP,))}, spec("ClusterSetIP", HTTP_PORT)),
        (
            "Service Port",
            {"eu": Export(since=OLD, ports=(HTTP,)), "us": Export(since=NEW, ports=(HTTP, UDP))},
            spec("ClusterSetIP", HTTP_PORT, {"name": "voice", "port": 5060, "protocol": "UDP"}),
        ),
        (
            "Headlessness",
            {"eu": Export(since=NEW, ports=(HTTP,)), "us": Export(since=OLD, ports=(HTTP,), headless=True)},
            spec("Headless", HTTP_PORT),
        ),
        (
            "Session Affinity",
            {"us": Export(since=OLD, ports=(HTTP,), affinity_s=60)},
            spec(
                "ClusterSetIP",
                HTTP_PORT,
                sessionAffinity="ClientIP",
                sessionAffinityConfig={"clientIP": {"timeoutSeconds": 60}},
            ),
        ),
        (
            "Internal Traffic Policy, Traffic Distribution",
            {
                "us": Export(
                    since=OLD,
                    ports=(HTTP,),
                    internal_traffic_policy="Cluster",
                    traffic_distribution="PreferClose",
                )
            },
            spec(
                "ClusterSetIP",
                HTTP_PORT,
                internalTrafficPolicy="Cluster",
                trafficDistribution="PreferClose",
                ipFamilies=["IPv4"],
            ),
        ),
        (
            "Exported labels and annotations",
            {"us": Export(since=OLD, ports=(HTTP,), labels={"team": "a"}, annotations={"note": "b"})},
            {"metadata": {"labels": {"team": "a"}, "annotations": {"note": "b"}}},
        ),
    ],
)
async def test_an_import_is_what_the_specification_says(
    cluster: Cluster, section: str, exports: Mapping[str, Export], wanted: Tree
) -> None:
    async with consumer(cluster) as eu:
        eu.importer.set_assignment(assignment(1, exports))
        clusters = [{"cluster": name} for name in sorted(exports)]
        await eu.until("serviceimports", "db", wanted | {"status": {"clusters": clusters}})
        eu.importer.set_assignment(assignment(2, {}))
        await eu.until_gone(("serviceimports", "db"), ("services", "gtm-db"))


async def test_callers_reach_an_import_by_one_address_that_leads_to_their_gateways(cluster: Cluster) -> None:
    """KEP-1645, "ClusterSetIP" and "Using EndpointSlice objects to track endpoints"."""
    async with consumer(cluster) as eu:
        export = Export(since=OLD, ports=(HTTP, SQL, UDP))
        eu.importer.set_assignment(assignment(1, {"us": export}))
        service = await eu.until("services", "gtm-db", {"spec": {"type": "ClusterIP"}})
        assert isinstance(service["spec"], dict)
        address = service["spec"]["clusterIP"]
        told = {
            "spec": {"ips": [address]},
            "status": {"endpointSliceObjects": "Present", **ready("True", "Ready")},
        }
        root = await eu.until("serviceimports", "db", told)
        assert isinstance(root["metadata"], dict)
        part = await eu.until("endpointslices", "gtm-db-us-ipv4-0", {"addressType": "IPv4"})
        assert contains_desired(
            part["metadata"],
            {
                "labels": {
                    "kubernetes.io/service-name": "gtm-db",
                    "multicluster.kubernetes.io/service-name": "db",
                    "multicluster.kubernetes.io/source-cluster": "us",
                    "endpointslice.kubernetes.io/managed-by": "agent.gtm.internal",
                },
                "ownerReferences": [{"kind": "ServiceImport", "name": "db", "uid": root["metadata"]["uid"]}],
            },
        )
        assert isinstance(part["ports"], list)
        ports = {port["name"]: port["port"] for port in part["ports"]}
        assert ports.keys() == {"http", "tcp"}, "gateways carry no UDP"
        assert ports["http"] == GATEWAY.port
        assert ports["tcp"] >= 20000, "a port of its own"

        eu.doors = (GatewayAddressesOnPort(port=9080, addresses=("10.244.8.3",)),)
        await eu.until("endpointslices", "gtm-db-us-ipv4-0", {"endpoints": [{"addresses": ["10.244.8.3"]}]})
        eu.doors = ()
        eu.importer.set_assignment(assignment(2, {"us": export, "eu": Export(since=NEW, ports=(HTTP,))}))
        await eu.until(
            "serviceimports", "db", {"status": {"clusters": [{"cluster": "eu"}, {"cluster": "us"}]}}
        )
        held = await eu.get("endpointslices", "gtm-db-us-ipv4-0")
        assert held, "no gateway is ready: the last one stays"
        assert contains_desired(held, {"endpoints": [{"addresses": ["10.244.8.3"]}]})
        again = await eu.until("services", "gtm-db", {})
        assert contains_desired(again, {"spec": {"clusterIP": address}}), (
            "consistent for the life of the import"
        )


async def test_endpoints_of_a_headless_import_are_told_by_source_cluster(cluster: Cluster) -> None:
    """KEP-1645, "Service Types": no address of its own; "each slice maps only to a single source cluster"."""
    mongo = ExportedPort(name="tcp", port=27017, target=27018)
    export = Export(since=OLD, ports=(mongo,), headless=True, ip_families=("IPv4",))
    async with consumer(cluster) as eu:
        exports = {"eu": export, "us": export}
        eu.importer.set_assignment(assignment(1, exports, {"eu": "10.244.1.1", "us": "10.245.1.1"}))
        await eu.until("services", "gtm-db", {"spec": {"clusterIP": "None"}})
        for name, address in (("eu", "10.244.1.1"), ("us", "10.245.1.1")):
            endpoint = {"addresses": [address], "hostname": "db-0", "conditions": {"ready": True}}
            wanted = {"endpoints": [endpoint], "ports": [{"name": "tcp", "port": 27018}]}
            await eu.until("endpointslices", f"gtm-db-{name}-ipv4-0", wanted)
        root = await eu.until("serviceimports", "db", {"spec": {"type": "Headless", "ipFamilies": ["IPv4"]}})
        assert isinstance(root["spec"], dict)
        assert "ips" not in root["spec"]
        eu.importer.set_assignment(assignment(2, {"eu": export}, {"eu": "10.244.1.1"}))
        await eu.until_gone(("endpointslices", "gtm-db-us-ipv4-0"))
        assert await eu.get("endpointslices", "gtm-db-eu-ipv4-0")

        # "Exporting a non-headless service ... can dynamically change the clusterset service type".
        eu.importer.set_assignment(assignment(3, {"eu": Export(since=OLD, ports=(HTTP,))}))
        await eu.until("serviceimports", "db", {"spec": {"type": "ClusterSetIP", "ports": [HTTP_PORT]}})
        service = await eu.until("services", "gtm-db", {"spec": {"ports": [HTTP_PORT]}})
        assert not contains_desired(service, {"spec": {"clusterIP": "None"}})


async def test_what_an_earlier_run_wrote_stays_until_a_manager_says_that_it_is_gone(cluster: Cluster) -> None:
    async with consumer(cluster) as eu:
        eu.importer.set_assignment(assignment(1, {"us": Export(since=OLD, ports=(HTTP,))}))
        await eu.until("endpointslices", "gtm-db-us-ipv4-0", {})
    async with consumer(cluster) as eu:
        nothing = assignment(2, {})
        eu.importer.set_assignment(XdsSnapshot(position=nothing.position))  # as managers of old send it
        await until(lambda: eu.metric("gtm_kubernetes_objects", "imported endpointslices") == 1)
        assert await eu.get("serviceimports", "db")
        eu.importer.set_assignment(nothing)
        await eu.until_gone(
            ("serviceimports", "db"), ("services", "gtm-db"), ("endpointslices", "gtm-db-us-ipv4-0")
        )


async def test_an_import_that_somebody_else_made_is_left_alone(cluster: Cluster) -> None:
    """An import is written wherever its namespace is, but never over another implementation's."""
    path = "/apis/multicluster.x-k8s.io/v1alpha1/namespaces/shop/serviceimports"
    theirs = {
        "apiVersion": "multicluster.x-k8s.io/v1alpha1",
        "kind": "ServiceImport",
        "metadata": {"name": "db"},
        "spec": {"type": "Headless", "ports": []},
    }
    await cluster.post(path, theirs)
    async with consumer(cluster) as eu:
        eu.importer.set_assignment(assignment(1, {"us": Export(since=OLD, ports=(HTTP,))}))
        await until(lambda: eu.metric("gtm_import_writes_total", "refused") == 1)
        assert contains_desired(await eu.get("serviceimports", "db"), {"spec": theirs["spec"]})
        eu.importer.set_assignment(assignment(2, {}))
        await eu.until_gone(("services", "gtm-db"))
        assert await eu.get("serviceimports", "db")
    await cluster.delete(f"{path}/db")


async def test_a_cluster_without_gateways_goes_to_others_public_sides(
    cluster: Cluster,
) -> None:
    public = service_document("shop/db", ["db.example.com"])
    async with consumer(cluster) as eu:
        eu.doors = None
        exports = {"us": Export(since=OLD, ports=(HTTP,))}
        eu.importer.set_assignment(assignment(1, exports, None, public))
        wanted = {"endpoints": [{"addresses": ["192.0.2.7"]}], "ports": [{"name": "http", "port": 8443}]}
        await eu.until("endpointslices", "gtm-db-us-ipv4-0", wanted)
        eu.importer.set_assignment(assignment(2, exports))
        await eu.until_gone(("endpointslices", "gtm-db-us-ipv4-0"))
        unreached = {"endpointSliceObjects": "Absent", **ready("False", "NoGateway")}
        await eu.until("serviceimports", "db", {"status": unreached})
        eu.importer.set_assignment(assignment(3, {}))
        await eu.until_gone(("serviceimports", "db"))


async def test_sidecars_get_the_cluster_ips_of_imports_only(cluster: Cluster) -> None:
    key, source = ServiceKey("shop", "db"), KubernetesSource(cluster.api, CollectorRegistry())
    await cluster.service("gtm-unrelated")
    watching = asyncio.create_task(source.run(lambda _: None))
    try:
        async with consumer(cluster) as eu:
            eu.importer.set_assignment(assignment(1, {"us": Export(since=OLD, ports=(HTTP,))}))
            service = await eu.until("services", "gtm-db", {})
            await until(lambda: source.imported_ips(key) == (service["spec"]["clusterIP"],))
            assert source.service(ServiceKey("shop", "gtm-unrelated"))
            assert source.imported_ips(ServiceKey("shop", "unrelated")) == ()
            eu.importer.set_assignment(assignment(2, {}))
            await until(lambda: source.imported_ips(key) == ())
            await eu.until_gone(("serviceimports", "db"))
    finally:
        await cancel_and_wait(watching)
        await cluster.delete("/api/v1/namespaces/shop/services/gtm-unrelated")
