# SPDX-License-Identifier: Apache-2.0
"""One owner's small fleet: etcd, a manager, an agent, a gateway and a backend, as separate processes.

The fleet has its own trust domains. The cluster's certificates last seconds and are renewed continuously, as
by `gtm ca issue --keep`.
"""

import asyncio
import os
import sys
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import aiohttp
import yaml

from gtm.identity.ca.operations import identity_request, init_trust_domain, issue_identity
from gtm.identity.mtls.grpc_credentials import grpc_channel_credentials
from gtm.identity.sources.renewal import renew_identities
from gtm.identity.sources.svid_files import IdentityFiles
from gtm.model.locality import Locality
from gtm.store.etcd.channel import EtcdChannel
from gtm.store.etcd.rbac import bootstrap_etcd
from gtm.store.keys import DEFAULT_PREFIX
from gtm.xds.gateway.bootstrap import render_bootstrap, render_file_secrets
from tests.support.bundle_server import WebPki
from tests.support.command import Command
from tests.support.envoy import Backend, Envoy, write_file
from tests.support.etcd import EtcdCluster, EtcdTls
from tests.support.ports import free_port
from tests.support.waiting import until, until_answered

IDENTITY_S = 30.0
"""Life time of the cluster's identities."""


@dataclass
class Owner:
    """An owner with one cluster.

    `domain` is the suffix of its trust domains. One backend serves all `services` (`namespace/name`). `web`
    is the PKI that stands in for the public CAs.
    """

    root: Path
    domain: str
    cluster: str
    services: tuple[str, ...]
    web: WebPki
    ports: dict[str, int] = field(default_factory=dict)

    def __post_init__(self) -> None:
        for name in ("api", "xds", "agent", "health", "egress", "ingress", "admin", "web", "spiffe"):
            self.ports[name] = free_port()
        self.backend = Backend(self.cluster)
        environment = {"GTM_API": self.at("api"), "GTM_IDENTITY": str(self.identity("operator"))}
        self.gtm = Command(self.root, SSL_CERT_FILE=str(self.web.ca_certificate), **environment)

    @property
    def trust_domain(self) -> str:
        """The cluster's trust domain."""
        return f"{self.cluster}.{self.domain}"

    @property
    def authority(self) -> Path:
        """The CA directory of the cluster's trust domain."""
        return self.root / "ca" / self.cluster

    def at(self, port: str) -> str:
        """host:port of one of its listeners."""
        return f"127.0.0.1:{self.ports[port]}"

    def identity(self, name: str) -> Path:
        """Return an identity's directory."""
        return self.root / "id" / name

    async def apply(self, text: str, name: str = "documents") -> None:
        """`gtm apply` of these documents."""
        file = write_file(self.root / f"{name}.yaml", text)
        ran = await self.gtm("apply", "-f", str(file))
        assert ran.code == 0, ran

    async def call(self, host: str, session: aiohttp.ClientSession | None = None) -> tuple[int, str]:
        """Status and backend that a caller inside the cluster gets for a host; 0 where nothing answers."""
        if session is None:
            async with aiohttp.ClientSession() as fresh:
                return await self.call(host, fresh)
        try:
            async with session.get(f"http://{self.at('egress')}/", headers={"host": host}) as answer:
                found = await answer.json() if answer.content_type == "application/json" else {}
                return answer.status, found.get("backend", "")
        except aiohttp.ClientError:
            return 0, ""

    async def until_called(self, host: str, status: int) -> None:
        """Wait until callers inside get this status."""

        async def so() -> bool:
            return (await self.call(host))[0] == status

        await until_answered(so, 60.0)

    def issue(self) -> None:
        """Create the trust domains and the control plane's identities."""
        control = self.root / "ca" / "control"
        init_trust_domain(control, f"control.{self.domain}")
        init_trust_domain(self.authority, self.trust_domain)
        for kind in ("etcd", "root", "manager", "operator"):
            issue_identity(control, kind, kind, self.identity(kind), ip_addresses=["127.0.0.1"])
        issue_identity(control, "agent", self.cluster, self.identity("agent") / "control")

    def configure(self) -> None:
        """Write the settings, once the addresses of etcd and the backend are known."""
        write_file(self.root / "manager.yaml", yaml.safe_dump(self._manager()))
        write_file(self.root / "agent.yaml", yaml.safe_dump(self._agent()))
        services = [
            {
                **dict(zip(("namespace", "name"), service.split("/"), strict=True)),
                "port": 80,
                "endpoints": [{"address": self.backend.address, "port": self.backend.port}],
            }
            for service in self.services
        ]
        write_file(self.root / "services.yaml", yaml.safe_dump({"services": services}))

    async def renew(self) -> None:
        """Keep the cluster's own identities fresh, until cancelled."""
        own = {"cluster-agent": "agent/cluster", "gateway": "agent/gateway"}
        requests = [
            identity_request(self.trust_domain, kind, self.cluster, self.identity(place), ttl_s=IDENTITY_S)
            for kind, place in own.items()
        ]
        endpoint = self.identity("endpoint")
        requests.append(identity_request(self.trust_domain, "bundle", "endpoint", endpoint, ttl_s=IDENTITY_S))
        await renew_identities(self.authority, requests)

    def documents(self) -> str:
        """The fleet's own documents."""
        cluster = {"locality": {"region": self.cluster}, "trustDomain": self.trust_domain, "state": "active"}
        found = [_document("Cluster", {"name": self.cluster}, cluster)]
        for service in self.services:
            namespace, name = service.split("/")
            ports = {"ports": [{"name": "http", "port": 80}]}
            found.append(_document("GlobalService", {"namespace": namespace, "name": name}, ports))
        return yaml.safe_dump_all(found)

    def envoy(self) -> str:
        """The gateway's bootstrap."""
        identity, secrets = self.identity("agent") / "gateway", self.root / "secrets"
        files = render_file_secrets(
            cluster=self.cluster, trust_domain=self.trust_domain, identity_directory=identity
        )
        for name, text in files.items():
            write_file(secrets / name, text)
        return render_bootstrap(
            node_id="gateway",
            cluster=self.cluster,
            trust_domain=self.trust_domain,
            locality=Locality(self.cluster),
            agent_address=self.at("agent"),
            identity_source=identity,
            admin_address=self.at("admin"),
            sds_files_directory=secrets,
        )

    def _etcd(self, identity: Path) -> dict[str, Any]:
        files = {"ca": "bundle.pem", "certificate": "svid.pem", "key": "key.pem"}
        tls = {name: str(identity / file) for name, file in files.items()}
        return {"endpoints": [self.at("etcd")], "tls": tls}

    def _manager(self) -> dict[str, Any]:
        web = {"certificate": str(self.web.certificate), "key": str(self.web.key)}
        return {
            "name": "manager",
            "etcd": self._etcd(self.identity("manager")),
            "api": {"listen": self.at("api")},
            "xds": {"listen": self.at("xds")},
            "state_dir": str(self.root / "state" / "manager"),
            "identity": {"dir": str(self.identity("manager"))},
            "bundle_endpoints": [
                {"listen": self.at("web"), **web},
                {"listen": self.at("spiffe"), "identity": {"dir": str(self.identity("endpoint"))}},
            ],
        }

    def _agent(self) -> dict[str, Any]:
        sides = {side: self.ports[side] for side in ("egress", "ingress")}
        return {
            "cluster": self.cluster,
            "etcd": self._etcd(self.identity("agent") / "control"),
            "managers": [self.at("xds")],
            "xds": {"listen": self.at("agent")},
            "api": {"listen": self.at("health")},
            "state_dir": str(self.root / "state" / "agent"),
            "identity": {"dir": str(self.identity("agent"))},
            "sources": [{"static": {"path": "services.yaml"}}],
            "gateways": [{"name": "gateway", "address": "127.0.0.1", **sides}],
        }


def _document(kind: str, metadata: dict[str, str], spec: dict[str, Any]) -> dict[str, Any]:
    return {"apiVersion": "gtm.internal/v1alpha1", "kind": kind, "metadata": metadata, "spec": spec}


@asynccontextmanager
async def running_owner(owner: Owner) -> AsyncIterator[Owner]:
    """Start all processes, and wait until local callers reach the owner's services."""
    async with AsyncExitStack() as stack:
        await owner.backend.start()
        stack.push_async_callback(owner.backend.close)
        owner.issue()
        etcd = await stack.enter_async_context(
            EtcdCluster(tls=EtcdTls.of(owner.identity("etcd"), owner.identity("root")))
        )
        await _restrict(owner, etcd.endpoints[0])
        owner.ports["etcd"] = etcd.members[0].client_port
        owner.configure()
        await stack.enter_async_context(_renewing(owner))
        serve = ("gtm.cli.app", "serve", "--config", str(owner.root / "manager.yaml"))
        await stack.enter_async_context(_process(owner, "manager", serve))
        await until_answered(lambda: _knows(owner))
        await owner.apply(owner.documents())
        follow = ("gtm_agent.app", "--config", str(owner.root / "agent.yaml"))
        await stack.enter_async_context(_process(owner, "agent", follow))
        drain = ("--drain-time-s", "1", "--drain-strategy", "immediate")
        envoy = await Envoy.start(owner.root / "envoy", owner.envoy(), owner.at("admin"), *drain)
        stack.push_async_callback(envoy.kill)
        namespace, name = owner.services[0].split("/")
        await owner.until_called(f"{name}.{namespace}.global", 200)
        yield owner


async def _restrict(owner: Owner, endpoint: str) -> None:
    link = EtcdChannel(endpoint, grpc_channel_credentials(IdentityFiles(owner.identity("root"))))
    try:
        await bootstrap_etcd(link.channel, DEFAULT_PREFIX, [owner.cluster])
    finally:
        await link.channel.close()


async def _knows(owner: Owner) -> bool:
    return (await owner.gtm("status")).code in {0, 1}


@asynccontextmanager
async def _renewing(owner: Owner) -> AsyncIterator[None]:
    """From the first identities on."""
    renewing = asyncio.create_task(owner.renew())
    try:
        await until((owner.identity("endpoint") / "svid.pem").exists)
        yield
    finally:
        renewing.cancel()
        await asyncio.gather(renewing, return_exceptions=True)


@asynccontextmanager
async def _process(owner: Owner, name: str, module: tuple[str, ...]) -> AsyncIterator[None]:
    environment = {"PATH": os.environ["PATH"], "SSL_CERT_FILE": str(owner.web.ca_certificate)}
    with (owner.root / f"{name}.log").open("wb") as log:
        process = await asyncio.create_subprocess_exec(
            sys.executable, "-m", *module, stdout=log, stderr=log, env=environment
        )
    try:
        yield
    finally:
        if process.returncode is None:
            process.terminate()
        await process.wait()
