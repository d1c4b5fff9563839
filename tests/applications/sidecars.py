# SPDX-License-Identifier: Apache-2.0
"""Injects sidecars into two pods in eu, and translates cluster IPs as kube-proxy does.

The lab has no Kubernetes Services, so the sidecars get their own xDS server. It follows the assignment that
eu's agent saves.
"""

import asyncio
import hashlib
import subprocess
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path

from prometheus_client import CollectorRegistry

from gtm.model.ids import ServiceKey
from gtm.model.interception import CaptureRules, ExportedKubernetesService
from gtm.settings.load import load_settings
from gtm.xds.sidecar.node import SidecarNodeMetadata
from gtm_agent.gateways.assignment_cache import AssignmentCache
from gtm_agent.identities import AgentIdentityFiles
from gtm_agent.settings import AgentSettings
from gtm_agent.sidecar_settings import SidecarSettings
from gtm_agent.sidecars.packet_rules import install_nftables_rules
from gtm_agent.sidecars.server import SidecarXdsServer
from tests.applications.paths import EGRESS_PORT, GATEWAYS, NODE, PORTS, SERVER_POD, cluster_ip
from tests.support.pods import start_injected_sidecar

_AGENT, _ADMIN_PORT = f"{NODE}:18003", 15000
_SERVICES = [
    ExportedKubernetesService(
        key=ServiceKey("injected", service),
        intercepted_cluster_ips=(cluster_ip(service),),
        selector=frozenset({("pod", "server")}),
        target_ports=((port, port),),
    )
    for service, port in PORTS.items()
]
_CLUSTER_IP_RULES = f"""table ip services {{
    chain cluster_ips {{
        type nat hook prerouting priority -100
        ip daddr 10.96.0.0/24 dnat to {SERVER_POD}
    }}
}}
"""


def _set_up_node():
    Path("/proc/sys/net/ipv4/conf/all/forwarding").write_text("1")
    subprocess.run(["nft", "-f", "-"], input=_CLUSTER_IP_RULES, text=True, check=True)


async def _serve_xds(fleet, agent_settings, names):
    workloads = [
        {
            "namespace": "injected",
            "service_account": name,
            "token_sha256": hashlib.sha256(name.encode()).hexdigest(),
        }
        for name in names
    ]
    settings = {"listen": _AGENT, "ca": fleet.workload_ca.directory, "workloads": workloads}
    server = SidecarXdsServer(
        SidecarSettings.model_validate(settings),
        "eu",
        AgentIdentityFiles(agent_settings),
        None,
        lambda: {(GATEWAYS["eu"], EGRESS_PORT)},
        CollectorRegistry(),
        get_exported_services=lambda: _SERVICES,
    )
    cache, discovered = AssignmentCache(agent_settings.state_dir), asyncio.Event()
    discovered.set()
    await server.run(lambda: saved[0] if (saved := cache.load()) else None, discovered)


@asynccontextmanager
async def running_sidecars(fleet, directory, pods):
    _set_up_node()
    settings = load_settings(AgentSettings, fleet.paths.config("agent-eu"), {})
    async with AsyncExitStack() as stack:
        sidecars = []
        for name, pod in pods.items():
            with pod.network():
                install_nftables_rules(CaptureRules(excluded_inbound_ports=(_ADMIN_PORT,)))
                sidecar = await start_injected_sidecar(
                    directory / f"sidecar-{name}",
                    SidecarNodeMetadata(intercept="ipv4", labels=f"pod={name}"),
                    token=name,
                    trust_domain=fleet.ca.trust_domain,
                    bundle=AgentIdentityFiles(settings).cluster.bundle_path,
                    agent=_AGENT,
                    admin=f"{pod.ipv4}:{_ADMIN_PORT}",
                )
            stack.push_async_callback(sidecar.kill)
            sidecars.append(sidecar)
        serving = asyncio.create_task(_serve_xds(fleet, settings, pods))
        stack.push_async_callback(asyncio.wait, [serving])
        stack.callback(serving.cancel)
        for sidecar in sidecars:
            await sidecar.wait_listening("outbound-capture")
        yield
