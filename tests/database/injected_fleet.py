# SPDX-License-Identifier: Apache-2.0
"""A lab with the guide's policies, whose PostgreSQL servers have sidecars and replicate through the gateways.

The lab has no Kubernetes Services. Each site's sidecars therefore get their own xDS server, which follows the
agent's saved assignment and stops with the agent. Packet rules replace kube-proxy. Use it in `own_network`.
"""

import asyncio
import hashlib
import shutil
import subprocess
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import replace
from itertools import count
from pathlib import Path

import yaml
from prometheus_client import CollectorRegistry

from gtm.identity.ca.authority import Authority
from gtm.lab.hooks import install_hook
from gtm.lab.process import LAB_ID_VARIABLE
from gtm.model.document_base import API_VERSION
from gtm.model.ids import ServiceKey
from gtm.model.interception import (
    EXCLUDE_INBOUND_PORTS,
    INJECTED_LABEL,
    CaptureRules,
    ExportedKubernetesService,
)
from gtm.runtime.waiting import cancel_and_wait
from gtm.settings.load import load_settings
from gtm.xds.sidecar.node import SidecarNodeMetadata
from gtm_agent.gateways.assignment_cache import AssignmentCache
from gtm_agent.identities import AgentIdentityFiles
from gtm_agent.settings import AgentSettings
from gtm_agent.sidecar_settings import SidecarSettings
from gtm_agent.sidecars.packet_rules import install_nftables_rules
from gtm_agent.sidecars.server import SidecarXdsServer
from tests.database import guide
from tests.database.fleet import OTHER_SITE, TwoSiteLab, export_database
from tests.database.injected_pods import PORT, SITES, PodHooks, ShopPod, cluster_ip
from tests.database.writers import CREATE_TABLE
from tests.support.pods import start_injected_sidecar
from tests.support.postgres import owned_directory, running_postgres
from tests.support.postgres_hooks import HOOKS_DIR, configure, connect
from tests.support.waiting import until_answered

_GATEWAYS = {"eu": "10.2.0.1", "us": "10.2.0.2"}
_AGENTS = {"eu": "10.1.0.1:18003", "us": "10.1.0.2:18003"}
_ADMIN_PORT = 15000
_WORKLOADS = [
    {"namespace": "shop", "service_account": name, "token_sha256": hashlib.sha256(name.encode()).hexdigest()}
    for name in ("db", "orders", "reports")
]


class InjectedLab(TwoSiteLab):
    ready_timeout_s = 300.0

    def __init__(self, directory, stack, *, is_port_excluded):
        super().__init__(directory)
        clusters = tuple(
            replace(cluster, gateways=(replace(cluster.gateways[0], address=_GATEWAYS[cluster.name]),))
            for cluster in self.topology.clusters
        )
        self.topology = replace(self.topology, clusters=clusters)
        self.is_port_excluded = is_port_excluded
        self.database_pods, self.servers = {}, {}
        self._stack, self._pod_numbers, self._xds_tasks = stack, count(1), {}
        self._workload_ca = Authority.create(directory / "workload-ca", "workloads.test")

    async def apply(self, *manifests):
        (self.directory / "applied.yaml").write_text(yaml.safe_dump_all(manifests))
        await self.run("gtm apply -f applied.yaml")

    async def run_until_success(self, line):
        async def succeeds():
            ran = await self.command(*line.split()[1:], timeout_s=240)
            print(f"$ {line}\n{ran.out}{ran.err}")
            return ran.code == 0

        await until_answered(succeeds, 240, pause_s=2)

    def _agent_settings(self, site):
        return load_settings(AgentSettings, self.paths.config(f"agent-{site}"), {})

    async def serve_sidecars(self, site, **overrides):
        """Start or restart the site's xDS server, which then issues new certificates."""
        await self._stop_serving_sidecars(site)
        agent = self._agent_settings(site)
        settings = {"listen": _AGENTS[site], "ca": self._workload_ca.directory, "workloads": _WORKLOADS}
        exports = [
            ExportedKubernetesService(
                key=ServiceKey("shop", name),
                intercepted_cluster_ips=(cluster_ip(site, name),),
                selector=frozenset({("app", "db")}),
                target_ports=((PORT, PORT),),
            )
            for name in ("db", f"db-{site}")
        ]
        server = SidecarXdsServer(
            SidecarSettings.model_validate(settings | overrides),
            site,
            AgentIdentityFiles(agent),
            None,
            lambda: {(each.address, each.egress_port) for each in self.topology.cluster(site).gateways},
            CollectorRegistry(),
            get_exported_services=lambda: exports,
            get_imported_ips=lambda key: (cluster_ip(site, f"gtm-{key.name}"),),
        )
        cache, discovered = AssignmentCache(agent.state_dir), asyncio.Event()
        discovered.set()
        serving = server.run(lambda: saved[0] if (saved := cache.load()) else None, discovered)
        self._xds_tasks[site] = asyncio.create_task(serving)

    async def _stop_serving_sidecars(self, site):
        if task := self._xds_tasks.pop(site, None):
            await cancel_and_wait(task)

    @asynccontextmanager
    async def without_agent(self, site):
        await self.processes.kill(f"agent-{site}")
        await self._stop_serving_sidecars(site)
        yield
        await self.processes.restart(f"agent-{site}")
        await self.serve_sidecars(site)

    async def start_pod(self, site, account=None):
        """A pod without an account gets no sidecar."""
        pod = ShopPod(next(self._pod_numbers), site, self._stack)
        if account is None:
            return pod
        excluded = (_ADMIN_PORT, PORT) if self.is_port_excluded else (_ADMIN_PORT,)
        with pod.network():
            install_nftables_rules(CaptureRules(excluded_inbound_ports=excluded))
            pod.sidecar = await start_injected_sidecar(
                self.directory / f"sidecar-{account}-{pod.ipv4}",
                SidecarNodeMetadata(intercept="ipv4", labels=f"app={account}"),
                token=account,
                trust_domain=self.topology.cluster(site).trust_domain,
                bundle=AgentIdentityFiles(self._agent_settings(site)).cluster.bundle_path,
                agent=_AGENTS[site],
                admin=f"{pod.ipv4}:{_ADMIN_PORT}",
                cluster=site,
            )
        self._stack.push_async_callback(pod.sidecar.kill)
        await until_answered(lambda: pod.sidecar.get("/ready"), pause_s=0.2)
        if site in self._xds_tasks:
            await pod.sidecar.wait_listening("outbound-capture")
        return pod

    def workload_identity(self, *, enforce):
        mesh = {"trustDomain": "workloads.test", "trustBundle": self._workload_ca.bundle().pem().decode()}
        identity = {"apiVersion": API_VERSION, "kind": "WorkloadIdentity", "metadata": {"name": "default"}}
        return identity | {"spec": {"enforce": enforce, "meshes": [mesh]}}

    async def follow_guide(self):
        await self.apply(self.workload_identity(enforce=True), guide.SERVICE)
        await self.apply(*guide.POLICIES)
        await self.apply(*guide.replication_manifests())
        labels = {INJECTED_LABEL: "true"} | (
            {EXCLUDE_INBOUND_PORTS: str(PORT)} if self.is_port_excluded else {}
        )
        for site in SITES:
            pod = self.database_pods[site] = await self.start_pod(site, "db")
            for name in ("db", f"db-{site}"):
                export_database(self, site, {"address": pod.ipv4, "port": PORT, "labels": labels}, None, name)
        self._route_cluster_ips()
        for site, pod in self.database_pods.items():
            await self.serve_sidecars(site)
            self._stack.push_async_callback(self._stop_serving_sidecars, site)
            await pod.sidecar.wait_listening("outbound-capture")
        await self._start_servers()
        await self.run_until_success(guide.OPENING_COMMANDS[-1])

    def _route_cluster_ips(self):
        """Translate the cluster IPs, and leave no direct path between the two servers."""
        gateway_ports = {
            manifest["metadata"]["name"]: manifest["spec"]["ports"][0].get("gatewayPort", PORT)
            for manifest in (guide.SERVICE, *guide.replication_manifests())
            if manifest["kind"] == "GlobalService"
        }
        rules = ["table ip services {", "chain cluster_ips {", "type nat hook prerouting priority -100"]
        for site, pod in self.database_pods.items():
            targets = {f"gtm-{name}": f"{_GATEWAYS[site]}:{port}" for name, port in gateway_ports.items()}
            for name, target in (targets | {"db": pod.ipv4, f"db-{site}": pod.ipv4}).items():
                rules.append(f"ip daddr {cluster_ip(site, name)} tcp dport {PORT} dnat to {target}")
            rules.append(f"ip saddr {pod.ipv4} ip daddr {self.database_pods[OTHER_SITE[site]].ipv4} drop")
        Path("/proc/sys/net/ipv4/conf/all/forwarding").write_text("1")
        subprocess.run(["nft", "-f", "-"], input="\n".join([*rules, "}", "}", ""]), text=True, check=True)

    async def _start_servers(self):
        eu_pod, us_pod = self.database_pods.values()
        with eu_pod.network():
            eu = await self._stack.enter_async_context(running_postgres(eu_pod.ipv4, PORT))
            await eu.query(CREATE_TABLE)
            await eu.query((HOOKS_DIR / "heartbeat.sql").read_text())
            await configure(eu, log_connections="on")
        await us_pod.open_session("gtm-db-eu")
        with us_pod.network():
            source = replace(eu, address=cluster_ip("us", "gtm-db-eu"))
            us = await self._stack.enter_async_context(running_postgres(us_pod.ipv4, PORT, standby_of=source))
        await eu_pod.open_session("gtm-db-us")
        with eu_pod.network():
            await connect(eu, replace(us, address=cluster_ip("eu", "gtm-db-us")))
        self.servers = {"eu": eu, "us": us}

    async def install_plan(self):
        scripts_dir = self._stack.enter_context(owned_directory()) / "scripts"
        shutil.copytree(HOOKS_DIR / "scripts", scripts_dir)
        hooks = PodHooks(self.servers, scripts_dir, self.database_pods)
        for site in SITES:
            heartbeat = await asyncio.create_subprocess_exec(*hooks.hook_command(site, "heartbeat"))
            self._stack.push_async_callback(heartbeat.wait)
            self._stack.callback(heartbeat.terminate)
            for role in ("check", "demote", "promote"):
                script = f"unset {LAB_ID_VARIABLE}; {hooks.shell_script(site, role)}"
                install_hook(self.paths.hooks(site), "shop", f"db-{role}", role, script)
        await self.apply(guide.PLAN)

        async def is_ready():
            status = await self.command("recovery", "status", "--refresh")
            print(status.out, status.err)
            return "shop/shop: ready" in status.out

        await until_answered(is_ready, pause_s=1)

    def connection_count(self):
        """Count the connections that both servers have accepted, including those that sent nothing."""
        logs = (server.data_dir.parent / "server.log" for server in self.servers.values())
        return sum(log.read_text().count("connection received") for log in logs)


@asynccontextmanager
async def injected_lab(directory, *, is_port_excluded=False):
    """Yield a lab whose primary is open in eu."""
    stack = AsyncExitStack()
    async with InjectedLab(directory, stack, is_port_excluded=is_port_excluded) as lab, stack:
        try:
            await lab.follow_guide()
            yield lab
        except Exception:
            print((await lab.command("status")).out, f"The logs are in {await lab.keep_logs()}")
            raise
