# SPDX-License-Identifier: Apache-2.0
"""A cluster in network namespaces: a node with the gateway and the agent, and three injected pods.

`web` is the server. `orders` calls over IPv4, and `catalog` has only IPv6. The node translates cluster IPs to
the server's addresses, as kube-proxy does. A second cluster has a server without a sidecar.
"""

import asyncio
import hashlib
import json
import subprocess
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from types import SimpleNamespace

import aiohttp
from prometheus_client import CollectorRegistry

from gtm.identity.ca.authority import Authority
from gtm.model.ids import ServiceKey
from gtm.model.interception import INJECTED_LABEL, CaptureRules, ExportedKubernetesService
from gtm.xds.sidecar.node import SidecarNodeMetadata
from gtm.xds.snapshot import build_snapshot
from gtm_agent.sidecar_settings import SidecarSettings
from gtm_agent.sidecars.network_policy.network import ClusterNetwork
from gtm_agent.sidecars.packet_rules import install_nftables_rules, ip_families
from gtm_agent.sidecars.server import SidecarXdsServer
from tests.integration.gateways.mesh import apply, running_mesh
from tests.support.envoy import Backend, eventually
from tests.support.gateway_world import route, service_document
from tests.support.network import own_network
from tests.support.pki import cluster_trust_domain
from tests.support.pods import Pod, run_ip, start_injected_sidecar

NODE, CLUSTER_IPV4, CLUSTER_IPV6 = "fd00:ff::1", "10.96.0.10", "fd00:96::10"
WEB_PORT, WEBSOCKET_PORT, GRPC_PORT, SMTP_PORT, ADMIN_PORT = 8080, 8081, 9000, 25, 15000
EXCLUDED_PORT, EXCLUDED_ADDRESS = 7000, "10.7.0.1"
CLUSTER_IP_OF = {"orders": CLUSTER_IPV4, "catalog": CLUSTER_IPV6}
IMPORTED_IP_OF = {"orders": "10.96.0.11", "catalog": "fd00:96::11"}
PROBE_PORT = 8086
_AGENT = f"[{NODE}]:18003"
_ADDITIONAL_PORTS = {WEBSOCKET_PORT: "HTTP", GRPC_PORT: "GRPC", SMTP_PORT: "TCP"}
WEB = ExportedKubernetesService(
    key=ServiceKey("shop", "web"),
    intercepted_cluster_ips=(CLUSTER_IPV4, CLUSTER_IPV6),
    selector=frozenset({("app", "web")}),
    target_ports=((80, "http"), *((port, port) for port in _ADDITIONAL_PORTS)),
)
RULES = CaptureRules(
    excluded_inbound_ports=(ADMIN_PORT, EXCLUDED_PORT),
    excluded_outbound_ports=(EXCLUDED_PORT,),
    excluded_outbound_networks=(EXCLUDED_ADDRESS, "fd00:7::/32"),
)
_IDENTITY = """
apiVersion: gtm.internal/v1alpha1
kind: WorkloadIdentity
metadata: {name: default}
spec: {enforce: ENFORCE, meshes: [{trustDomain: workloads.test, trustBundle: BUNDLE}]}
"""


class InjectedCluster:
    """By default `enforce` is off, so only the server's sidecar checks identities."""

    def __init__(self, directory, pki, mesh, stack):
        self._directory, self._pki, self._stack = directory, pki, stack
        self._ca = Authority.create(directory / "ca", "workloads.test")
        self.mesh, self.site = mesh, mesh.sites["eu"]
        self.pods = {"web": Pod(1), "orders": Pod(2), "catalog": Pod(3, has_ipv4=False)}
        self.sidecars, self.leader_checks = {}, []
        for pod in self.pods.values():
            stack.callback(pod.close)

    async def start(self):
        server = self.pods["web"]
        _set_up_node(server)
        remote, remote_backend = self.mesh.sites["us"], await Backend("us").start()
        remote.bind_address = remote.address
        remote.backends["shop/web"].append(remote_backend)
        with server.network():
            for address in (server.ipv4, server.ipv6):
                self._stack.push_async_callback((await Backend("web").start(address, WEB_PORT)).close)
        self.site.backends["shop/web"].append(SimpleNamespace(name="web", address=server.ipv4, port=WEB_PORT))
        self._stack.callback(self.site.backends.clear)
        self.site.labels["web"] = {INJECTED_LABEL: "true"}
        self.site.further["web"] = {port: port for port in _ADDITIONAL_PORTS}
        await self.configure()
        for name in self.pods:
            await self.start_sidecar(name)
        self._start_agent()
        for sidecar in self.sidecars.values():  # Stay on the node until the agent has opened its port.
            await sidecar.wait_listening("outbound-capture")
        await self.wait_until_meshed()

    async def configure(self, manifests="", service=WEB, network=None, *, enforce=False):
        """Restore the gateway's address, and replace the Service and the policies."""
        self.network = network or ClusterNetwork()
        self.services, self.gateways = [service], {(NODE, self.site.ports["egress"])}
        identity = _IDENTITY.replace("ENFORCE", json.dumps(enforce))
        await apply(
            self.mesh, identity.replace("BUNDLE", json.dumps(self._ca.bundle().pem().decode())) + manifests
        )
        self.assignment = build_snapshot(self.mesh.fleet.world(), self.mesh.fleet.plan(), "eu")

    def _start_agent(self):
        workloads = [
            {
                "namespace": "shop",
                "service_account": name,
                "token_sha256": hashlib.sha256(name.encode()).hexdigest(),
            }
            for name in self.pods
        ]
        settings = SidecarSettings.model_validate(
            {"listen": _AGENT, "ca": self._ca.directory, "workloads": workloads}
        )
        identity, discovered = self._pki.cluster_agent("eu"), asyncio.Event()
        identities = SimpleNamespace(cluster=identity, in_use=[identity])
        server = SidecarXdsServer(
            settings,
            "eu",
            identities,
            None,
            lambda: self.gateways,
            CollectorRegistry(),
            get_exported_services=lambda: self.services,
            get_network=lambda: self.network,
            get_imported_ips=lambda _: tuple(IMPORTED_IP_OF.values()),
            get_leader_checks=lambda: self.leader_checks,
        )
        discovered.set()
        task = asyncio.create_task(server.run(lambda: self.assignment, discovered))
        self._stack.push_async_callback(asyncio.wait, [task])
        self._stack.callback(task.cancel)

    async def start_sidecar(self, name):
        pod = self.pods[name]
        with pod.network():
            install_nftables_rules(CaptureRules())  # The second run must replace these rules.
            install_nftables_rules(RULES)
            self.sidecars[name] = await start_injected_sidecar(
                self._directory / name,
                SidecarNodeMetadata(
                    intercept=ip_families(),
                    labels=f"app={name},tier=any",
                    named_ports=f"http={WEB_PORT}",
                    can_close_ports="true",
                    probe_ports=str(PROBE_PORT),
                ),
                token=name,
                trust_domain=cluster_trust_domain("eu"),
                bundle=self._pki.gateway("eu").bundle_path,
                agent=_AGENT,
                admin=f"[{pod.ipv6}]:{ADMIN_PORT}",
            )
        self._stack.push_async_callback(self.sidecars[name].kill)

    async def call(self, caller, address=None, port=80, method="GET"):
        """Return the status, or 0 without a response, and the service account that the server saw."""
        status, headers = await self.request(caller, address, port, method)
        return status, headers.get("x-gtm-caller", "").rpartition("/")[2]

    async def request(self, caller, address=None, port=80, method="GET", host="web"):
        """Return the status, or 0 without a response, and the headers that the server saw."""
        address = address or CLUSTER_IP_OF[caller]
        url = f"http://[{address}]:{port}" if ":" in address else f"http://{address}:{port}"
        with self.pods[caller].network():
            try:
                async with aiohttp.request(method, url, headers={"Host": host}) as response:
                    headers = (await response.json())["headers"] if response.status == 200 else {}
            except aiohttp.ClientError:
                return 0, {}
        return response.status, headers

    async def wait_for(self, expected, *call_arguments):
        async def is_expected():
            return await self.call(*call_arguments) == expected

        await eventually(is_expected, f"{expected} for {call_arguments}")

    async def wait_until_meshed(self):
        for caller in CLUSTER_IP_OF:
            await self.wait_for((200, caller), caller)


def _set_up_node(server):
    run_ip(f"address add {NODE}/128 dev lo")
    for family in ("ipv4", "ipv6"):
        Path(f"/proc/sys/net/{family}/conf/all/forwarding").write_text("1")
    rules = f"""table inet services {{
        chain cluster_ips {{
            type nat hook prerouting priority -100
            ip daddr {CLUSTER_IPV4} tcp dport 80 dnat ip to {server.ipv4}:{WEB_PORT}
            ip6 daddr {CLUSTER_IPV6} tcp dport 80 dnat ip6 to [{server.ipv6}]:{WEB_PORT}
            ip daddr {CLUSTER_IPV4} dnat ip to {server.ipv4}
            ip6 daddr {CLUSTER_IPV6} dnat ip6 to {server.ipv6}
        }}
    }}
    """
    subprocess.run(["/usr/sbin/nft", "-f", "-"], input=rules, text=True, check=True)


@asynccontextmanager
async def injected_cluster(directory, pki):
    protocols = {80: "HTTP", **_ADDITIONAL_PORTS}
    ports = [{"name": f"port-{port}", "port": port, "protocol": name} for port, name in protocols.items()]
    services = (service_document("shop/web", request=None, spec={"ports": ports}),)
    routes = {"shop/web": (route("eu", {"eu": 100}),)}
    async with AsyncExitStack() as stack:
        stack.enter_context(own_network())
        mesh = await stack.enter_async_context(
            running_mesh(directory, pki, ["eu", "us"], services, routes, backends=0, bind_address="::")
        )
        cluster = InjectedCluster(directory, pki, mesh, stack)
        await cluster.start()
        yield cluster
