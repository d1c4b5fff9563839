# SPDX-License-Identifier: Apache-2.0
"""An injected caller in eu, which dials a bystander's cluster IP through the real packet rules.

The lab has no Kubernetes Services. This module therefore runs its own xDS server for the sidecar, which
follows the assignment that eu's agent saves.
"""

import asyncio
from contextlib import asynccontextmanager, contextmanager

from prometheus_client import CollectorRegistry

from gtm.model.ids import ServiceKey
from gtm.model.interception import CaptureRules, ExportedKubernetesService
from gtm.settings.load import load_settings
from gtm.xds.sidecar.node import SidecarNodeMetadata
from gtm_agent.gateways.assignment_cache import AssignmentCache
from gtm_agent.identities import AgentIdentityFiles
from gtm_agent.settings import AgentSettings
from gtm_agent.sidecars.packet_rules import install_nftables_rules
from gtm_agent.sidecars.server import SidecarXdsServer
from tests.bystander.clients import TrafficPath
from tests.bystander.manifests import GRPC_PORT, LOCAL
from tests.support.network import own_network
from tests.support.pods import run_ip, start_injected_sidecar
from tests.support.ports import free_port

_CLUSTER_IP = "172.30.0.10"
_SERVICE = ExportedKubernetesService(
    key=ServiceKey(LOCAL.namespace, LOCAL.name),
    intercepted_cluster_ips=(_CLUSTER_IP,),
    selector=frozenset(),
    target_ports=((80, 80), (GRPC_PORT, GRPC_PORT)),
)


@contextmanager
def intercepted_network():
    """Enter a network namespace that captures the cluster IP. Enter it before gRPC starts its threads."""
    with own_network():
        run_ip(f"route add {_CLUSTER_IP} dev lo src 127.0.0.1")
        install_nftables_rules(CaptureRules(included_outbound_networks=(_CLUSTER_IP,)))
        yield


@asynccontextmanager
async def injected_caller(fleet):
    """Run the sidecar, and yield the path through it. The lab must run in `intercepted_network`."""
    site, address = fleet.topology.cluster("eu"), f"127.0.0.1:{free_port()}"
    settings = load_settings(AgentSettings, fleet.paths.config("agent-eu"), {})
    identities, cache = AgentIdentityFiles(settings), AssignmentCache(settings.state_dir)
    server = SidecarXdsServer(
        settings.sidecars.model_copy(update={"listen": address}),
        "eu",
        identities,
        None,
        lambda: {(gateway.address, gateway.egress_port) for gateway in site.gateways},
        CollectorRegistry(),
        get_exported_services=lambda: [_SERVICE],
    )

    def saved_assignment():
        saved = cache.load()
        return saved[0] if saved else None

    sidecar = await start_injected_sidecar(
        fleet.paths.root / "injected-sidecar",
        SidecarNodeMetadata(intercept="ipv4", outbound=f"127.0.0.1:{free_port()}"),
        token=(fleet.paths.identity(site.sidecars[0].name) / "token").read_text(),
        trust_domain=site.trust_domain,
        bundle=identities.cluster.bundle_path,
        agent=address,
        admin=f"127.0.0.1:{free_port()}",
    )
    discovered = asyncio.Event()
    discovered.set()
    serving = asyncio.create_task(server.run(saved_assignment, discovered))
    try:
        yield TrafficPath(f"eu-injected>{LOCAL.name}", _CLUSTER_IP, 80, LOCAL.name, grpc_port=GRPC_PORT)
    finally:
        await sidecar.kill()
        serving.cancel()
        await asyncio.wait([serving])
