# SPDX-License-Identifier: Apache-2.0
"""A new agent and a new pod enforce a service's policies while no cluster exports it."""

import asyncio
import hashlib
from contextlib import AsyncExitStack, closing
from types import SimpleNamespace

import pytest
import pytest_asyncio
from prometheus_client import CollectorRegistry

from gtm.identity.ca.authority import Authority
from gtm.model.ids import ServiceKey
from gtm.model.interception import CaptureRules, ExportedKubernetesService
from gtm.policy.load import load_documents
from gtm.runtime.waiting import cancel_and_wait
from gtm.xds.sidecar.node import SidecarNodeMetadata
from gtm.xds.snapshot import build_snapshot
from gtm_agent.sidecar_settings import SidecarSettings
from gtm_agent.sidecars.packet_rules import install_nftables_rules, ip_families
from gtm_agent.sidecars.server import SidecarXdsServer
from tests.support.envoy import eventually
from tests.support.gateway_world import Fleet
from tests.support.lockouts import database, identity, policy
from tests.support.network import own_network
from tests.support.pki import cluster_trust_domain
from tests.support.pods import SKIP_REASON, Pod, run_ip, start_injected_sidecar
from tests.support.tcp_backend import TcpBackend, answers

pytestmark = [
    pytest.mark.integration,
    pytest.mark.asyncio(loop_scope="module"),
    pytest.mark.skipif(bool(SKIP_REASON), reason=SKIP_REASON),
]

NODE, PORT, ADMIN_PORT = "fd00:ff::1", 5432, 15000
AGENT = f"[{NODE}]:18003"
DB = ExportedKubernetesService(
    key=ServiceKey("shop", "db"),
    intercepted_cluster_ips=(),
    selector=frozenset({("app", "db")}),
    target_ports=((PORT, PORT),),
)
ONLY_OTHERS = policy("{from: [{source: {ipBlocks: [192.0.2.1]}}]}")


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def node(tmp_path_factory, pki):
    """An agent that has never seen an export, and a pod. The test calls from the node."""
    directory = tmp_path_factory.mktemp("export-gaps")
    node = SimpleNamespace(assignment=None, services={}, directory=directory)
    token = {"namespace": "shop", "service_account": "db", "token_sha256": hashlib.sha256(b"db").hexdigest()}
    ca = Authority.create(directory / "ca", "mesh.test")
    settings = SidecarSettings.model_validate({"listen": AGENT, "ca": ca.directory, "workloads": [token]})
    identities = SimpleNamespace(cluster=pki.cluster_agent("eu"), in_use=[pki.cluster_agent("eu")])
    async with AsyncExitStack() as stack:
        stack.enter_context(own_network())
        run_ip(f"address add {NODE}/128 dev lo")
        node.pod = stack.enter_context(closing(Pod(1)))
        with node.pod.network():
            install_nftables_rules(CaptureRules(excluded_inbound_ports=(ADMIN_PORT,)))
            stack.push_async_callback((await TcpBackend("db").start(None, PORT)).close)
        node.new_agent = lambda: SidecarXdsServer(
            settings,
            "eu",
            identities,
            None,
            set,
            CollectorRegistry(),
            find_service=node.services.get,
            get_injected_pods=lambda: {"shop": [DB.selector]},
            state_directory=directory,
        )
        await start_agent(node)
        stack.push_async_callback(lambda: cancel_and_wait(node.agent))
        yield node


async def start_agent(node):
    discovered = asyncio.Event()
    discovered.set()
    node.agent = asyncio.create_task(node.new_agent().run(lambda: node.assignment, discovered))
    await eventually(agent_listens, "the agent listens")


async def agent_listens():
    try:
        _, writer = await asyncio.open_connection(NODE, 18003)
    except OSError:
        return False
    writer.close()
    await writer.wait_closed()
    return True


def assign(node, pki, *manifests):
    documents = tuple(load_documents("\n---\n".join([identity(pki), *manifests]))[0])
    fleet = Fleet(
        domains={"eu": cluster_trust_domain("eu")},
        bundles=pki.bundles(),
        services=(),
        exports={},
        policies=documents,
    )
    node.assignment = build_snapshot(fleet.world(), fleet.plan(), "eu")


async def start_sidecar(stack, node, pki, version):
    with node.pod.network():
        sidecar = await start_injected_sidecar(
            node.directory / version,
            SidecarNodeMetadata(intercept=ip_families(), labels=f"app=db,version={version}"),
            token="db",
            trust_domain=cluster_trust_domain("eu"),
            bundle=pki.gateway("eu").bundle_path,
            agent=AGENT,
            admin=f"[{node.pod.ipv6}]:{ADMIN_PORT}",
        )
    stack.push_async_callback(sidecar.kill)
    await sidecar.wait_listening("inbound-capture")
    return sidecar


async def wait_until_reachable(node, *, expected):
    async def matches():
        return {bool(await answers(node.pod.ipv4, PORT)) for _ in range(5)} == {expected}

    await eventually(matches, f"the server is reachable: {expected}")


async def test_policies_apply_without_an_export_until_they_are_deleted(node, pki):
    node.services[DB.key] = DB
    assign(node, pki, database(), ONLY_OTHERS)
    async with AsyncExitStack() as stack:
        await start_sidecar(stack, node, pki, "first")
        await wait_until_reachable(node, expected=False)
        assign(node, pki, database())
        await wait_until_reachable(node, expected=True)
        assign(node, pki, database(), ONLY_OTHERS)
        await wait_until_reachable(node, expected=False)

    # Only the agent's state is left when the Kubernetes Service and the GlobalService disappear too.
    await cancel_and_wait(node.agent)
    node.services.clear()
    assign(node, pki, ONLY_OTHERS)
    await start_agent(node)
    async with AsyncExitStack() as stack:
        sidecar = await start_sidecar(stack, node, pki, "second")
        await sidecar.wait_listening(f"inbound|{PORT}")
        await wait_until_reachable(node, expected=False)
        assign(node, pki, database())
        await wait_until_reachable(node, expected=True)
