# SPDX-License-Identifier: Apache-2.0
"""Two clusters with real agents and Envoys, which export a single-active service and an ordinary one."""

import asyncio
import itertools
import json
import sys
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path

import yaml

from gtm.identity.mtls.ssl_context import server_ssl_context
from gtm.model.document import Document
from gtm.model.ids import ServiceKey
from gtm.model.locality import Locality
from gtm.model.single_active import ActiveRecord, GateReport, Switchover, SwitchoverStage
from gtm.store import keys
from gtm.store.codec import encode
from gtm.store.protocol import Put
from gtm.xds.gateway.bootstrap import SpireAgentSocket, render_bootstrap, render_file_secrets
from gtm.xds.resources.names import INTERNAL_LISTENERS
from tests.integration.agent.stage import SmallManager
from tests.integration.gateways.streams import GrpcBackend, StreamBackend
from tests.support.envoy import REPORTS_LOAD, Envoy, eventually, write_file
from tests.support.etcd import EtcdCluster
from tests.support.gateway_world import cluster_document, policy_document, service_document
from tests.support.pki import CONTROL, cluster_trust_domain, make_pki
from tests.support.ports import free_port
from tests.support.tcp_backend import TcpBackend

DB = ServiceKey("shop", "db")
ADDRESSES = {"eu": "127.0.1.1", "us": "127.0.1.2"}
_ISTIO = "apiVersion: networking.istio.io/v1\nmetadata: {namespace: shop, name: db}\n"
_SUBSET_RULES = (
    "kind: DestinationRule\nspec: {host: db, subsets: [{name: v1, labels: {version: v1}}]}",
    (
        "kind: VirtualService\nspec: {hosts: [db], http: [{match: [{uri: {prefix: /socket}}], "
        "route: [{destination: {host: db, subset: v1}}]}, {route: [{destination: {host: db}}]}]}"
    ),
)


class Site:
    """One cluster's backends, agent and gateway."""

    def __init__(self, name: str, fleet: TwoClusters) -> None:
        self.name, self.address, self._fleet = name, ADDRESSES[name], fleet
        self.directory = fleet.directory / name
        self.egress, self.ingress = free_port(), free_port()
        self._xds = f"127.0.0.1:{free_port()}"
        self.tcp, self.tls = TcpBackend(name), TcpBackend(name)
        self.http, self.grpc = StreamBackend(name), GrpcBackend(name)
        self.agent_settings = {}
        self.spire: SpireAgentSocket | None = None

    async def start(self) -> None:
        await self.tls.start(
            tls=server_ssl_context(self._fleet.pki.gateway(self.name), require_client_certificate=False)
        )
        for backend in (self.tcp, self.http, self.grpc):
            await backend.start("127.0.0.1")
        for backend in (self.tcp, self.tls, self.http, self.grpc):
            self._fleet.stack.push_async_callback(backend.close)
        self.write_services()
        await self.start_agent()
        self._fleet.stack.push_async_callback(self.kill_agent)
        self.envoy = await self.start_envoy()

    def write_services(self, **endpoint_fields: object) -> None:
        """Export both services. `endpoint_fields` override those of the single-active service's endpoint."""
        plain = {"address": "127.0.0.1", "port": self.tcp.port}
        further = {"http": self.http.port, "grpc": self.grpc.port, "tls": self.tls.port}
        endpoint = {**plain, "further": further, "labels": {"version": "v1"}, **endpoint_fields}
        common, fleet = {"namespace": "shop", "protocol": "TCP"}, self._fleet
        probe = {"tcp": True, "interval": "500ms", "rise": 1, "fall": 3}
        services = [
            {
                **common,
                "name": "db",
                "port": fleet.db_port,
                "further": fleet.ports[1:],
                "endpoints": [endpoint],
                "probe": probe,
            },
            {**common, "name": "other", "port": fleet.other_port, "endpoints": [plain]},
        ]
        written = write_file(self.directory / "services.new", yaml.safe_dump({"services": services}))
        written.rename(self.directory / "services.yaml")

    async def start_agent(self) -> None:
        gateway = {"name": "gw", "address": self.address, "egress": self.egress, "ingress": self.ingress}
        settings = {
            "cluster": self.name,
            "etcd": {"endpoints": list(self._fleet.etcd.endpoints)},
            "managers": [f"127.0.0.1:{self._fleet.manager_port}"],
            "xds": {"listen": self._xds},
            "api": {"listen": f"127.0.0.1:{free_port()}"},
            "state_dir": str(self.directory / "state"),
            "identity": {"dir": str(self._fleet.pki.agent_folder(self.name))},
            "sources": [{"static": {"path": "services.yaml"}}],
            "gateways": [gateway],
            "hooks": {"process_dir": str(self.directory / "hooks")},
            **self.agent_settings,
        }
        config = write_file(self.directory / "agent.yaml", yaml.safe_dump(settings))
        with (self.directory / "agent.log").open("ab") as log:
            self._agent = await asyncio.create_subprocess_exec(
                sys.executable, "-m", "gtm_agent.app", "--config", str(config), stderr=log
            )

    async def kill_agent(self) -> None:
        if self._agent.returncode is None:
            self._agent.kill()
        await self._agent.wait()

    async def start_envoy(self, node_id: str = "gw", *, without_marker: str = "") -> Envoy:
        admin = f"127.0.0.1:{free_port()}"
        identity, secrets = self._fleet.pki.gateway(self.name).directory, self.directory / node_id / "secrets"
        files = render_file_secrets(
            cluster=self.name, trust_domain=cluster_trust_domain(self.name), identity_directory=identity
        )
        for name, text in files.items():
            write_file(secrets / name, text)
        bootstrap = render_bootstrap(
            node_id=node_id,
            cluster=self.name,
            trust_domain=cluster_trust_domain(self.name),
            locality=Locality(self.name),
            agent_address=self._xds,
            identity_source=self.spire or identity,
            sds_files_directory=secrets,
            admin_address=admin,
            send_load_reports=REPORTS_LOAD,
        )
        if without_marker:
            document = json.loads(bootstrap)
            document["node"]["extensions"].remove({"name": without_marker, "category": "gtm"})
            if without_marker == INTERNAL_LISTENERS:
                del document["bootstrap_extensions"]
            bootstrap = json.dumps(document)
        envoy = await Envoy.start(self.directory / node_id, bootstrap, admin, *self._fleet.envoy_arguments)
        self._fleet.stack.push_async_callback(envoy.kill)
        return envoy

    @property
    def gate(self) -> GateReport:
        report = self._fleet.manager.world.services.get(DB, {}).get(self.name)
        return (report and report.gate) or GateReport()

    async def reports(self, *, is_open: bool, unconfirmed: tuple[str, ...] = (), reason: str = "") -> None:
        """Wait until the agent reports this state for the latest change."""

        def matches() -> bool:
            state = (self.gate.change_id, self.gate.is_open, self.gate.unconfirmed)
            return state == (self._fleet.change_id, is_open, unconfirmed) and reason in self.gate.reason

        try:
            await eventually(matches, f"{self.name} reports {is_open=}, {unconfirmed=}, {reason=}")
        except AssertionError as error:
            error.add_note(f"{self.gate}\n{(self.directory / 'agent.log').read_text()[-3000:]}")
            raise


class TwoClusters:
    """The test writes the records that `gtm switchover` would write."""

    def __init__(self, directory: Path, etcd: EtcdCluster, stack: AsyncExitStack) -> None:
        self.directory, self.etcd, self.stack = directory, etcd, stack
        self.pki = make_pki(directory / "pki", list(ADDRESSES))
        self.manager = SmallManager(etcd, self.pki, tuple(ADDRESSES))
        self.manager_port, self.db_port, self.other_port = free_port(), free_port(), free_port()
        numbers = {"tcp": self.db_port, "http": 80, "grpc": 81, "tls": 443}
        self.ports = [
            {"name": name, "port": port, "protocol": name.upper()} for name, port in numbers.items()
        ]
        self.eu, self.us = Site("eu", self), Site("us", self)
        self.change_id, self._changes = "", itertools.count()
        self.envoy_arguments = ()
        self.initial_sites = [self.eu, self.us]

    async def apply(self, *documents: Document) -> None:
        await self.manager.store.commit((), [Put(keys.document(doc.key), encode(doc)) for doc in documents])

    async def set_mode(self, mode: str | None, **spec: object) -> None:
        fields = {"ports": self.ports, "routing": {"singleActive": mode}, **spec}
        await self.apply(service_document(str(DB), request=None, spec=fields))

    async def record(self, cluster: str, switchover: Switchover | None = None) -> None:
        self.change_id = f"change-{next(self._changes)}"
        record = ActiveRecord(cluster=cluster, change_id=self.change_id, switchover=switchover)
        await self.manager.store.commit((), [Put(keys.active(DB), encode(record))])

    async def close_eu(self, grace_s: float = 0.0) -> None:
        await self.record("eu", Switchover(target="us", stage=SwitchoverStage.CLOSING, grace_s=grace_s))


@asynccontextmanager
async def two_clusters(directory: Path, prepare=lambda fleet: None) -> AsyncIterator[TwoClusters]:
    """`prepare` can change the settings before the agents and gateways start."""
    async with AsyncExitStack() as stack:
        fleet = TwoClusters(directory, await stack.enter_async_context(EtcdCluster()), stack)
        await fleet.manager.start(fleet.manager_port)
        stack.push_async_callback(fleet.manager.stop)
        trust = Put(keys.trust(CONTROL), fleet.pki.control.bundle_json().encode())
        await fleet.manager.store.commit((), [trust])
        await fleet.set_mode("manual")
        await fleet.apply(
            *(cluster_document(name, cluster_trust_domain(name)) for name in ADDRESSES),
            *(policy_document(_ISTIO + rule) for rule in _SUBSET_RULES),
            service_document("shop/other", protocol="TCP", port=fleet.other_port),
        )
        prepare(fleet)
        for site in fleet.initial_sites:
            await site.start()
        yield fleet
