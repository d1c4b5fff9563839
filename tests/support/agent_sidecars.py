# SPDX-License-Identifier: Apache-2.0
"""An injected sidecar for an agent that has no Kubernetes Services.

The sidecar gets its own xDS server, which follows the assignment that the agent saves.
"""

import asyncio
from contextlib import asynccontextmanager, contextmanager

from prometheus_client import CollectorRegistry

from gtm.model.interception import CaptureRules
from gtm.settings.load import load_settings
from gtm.xds.sidecar.node import SidecarNodeMetadata
from gtm_agent.gateways.assignment_cache import AssignmentCache
from gtm_agent.identities import AgentIdentityFiles
from gtm_agent.settings import AgentSettings
from gtm_agent.sidecars.packet_rules import install_nftables_rules
from gtm_agent.sidecars.server import SidecarXdsServer
from tests.support.network import own_network
from tests.support.pods import run_ip, start_injected_sidecar
from tests.support.ports import free_port

_SERVICE_NETWORK = "172.30.0.0/24"


@contextmanager
def intercepted_network():
    """Enter a network namespace that captures 172.30.0.0/24. Enter it before gRPC starts its threads."""
    with own_network():
        run_ip(f"route add {_SERVICE_NETWORK} dev lo src 127.0.0.1")
        install_nftables_rules(CaptureRules(included_outbound_networks=(_SERVICE_NETWORK,)))
        yield


@asynccontextmanager
async def injected_sidecar(directory, agent_config, *, token, egress_addresses, exported, imported_ips):
    """Run a sidecar in `intercepted_network`, which has room for one at a time, and yield its Envoy.

    `imported_ips` maps a service's key to the cluster IP of its Service `gtm-NAME`.
    """
    settings, address = load_settings(AgentSettings, agent_config, {}), f"127.0.0.1:{free_port()}"
    identities, cache = AgentIdentityFiles(settings), AssignmentCache(settings.state_dir)
    server = SidecarXdsServer(
        settings.sidecars.model_copy(update={"listen": address}),
        settings.cluster,
        identities,
        None,
        lambda: egress_addresses,
        CollectorRegistry(),
        get_exported_services=lambda: exported,
        get_imported_ips=lambda key: (imported_ips[key],) if key in imported_ips else (),
    )

    def saved_assignment():
        saved = cache.load()
        return saved[0] if saved else None

    sidecar = await start_injected_sidecar(
        directory,
        SidecarNodeMetadata(intercept="ipv4", outbound=f"127.0.0.1:{free_port()}"),
        token=token,
        trust_domain=identities.cluster.current().spiffe_id.trust_domain,
        bundle=identities.cluster.bundle_path,
        agent=address,
        admin=f"127.0.0.1:{free_port()}",
        cluster=settings.cluster,
    )
    discovered = asyncio.Event()
    discovered.set()
    serving = asyncio.create_task(server.run(saved_assignment, discovered))
    try:
        yield sidecar
    finally:
        await sidecar.kill()
        serving.cancel()
        await asyncio.wait([serving])
