# SPDX-License-Identifier: Apache-2.0
"""Writes the state files that the lab's agents do not need, with the release's own classes.

The arguments are the target directory, and the state directory of an agent that has a single-active service.
"""

import asyncio
import sys
from pathlib import Path

from envoy.config.listener.v3.listener_pb2 import Listener

from gtm.model.ids import ServiceKey
from gtm.model.interception import ExportedKubernetesService
from gtm.model.single_active import ActiveCluster
from gtm.xds.resource import LISTENER, XdsSnapshot, make_resource
from gtm.xds.resources.http_filters.wasm import PluginSettings
from gtm.xds.resources.single_active import ActiveDecision
from gtm.xds.sidecar.inbound import pack_resources
from gtm.xds.sidecar.service_ports import POLICY_METADATA
from gtm_agent.gateways.assignment_cache import AssignmentCache
from gtm_agent.gateways.private_ranges import PrivateRangesWatcher, parse_ranges
from gtm_agent.gateways.session_clusters import SessionClusters
from gtm_agent.health._saved_addresses import SavedAddresses
from gtm_agent.kubernetes.ingress_types import KubeGatewayListener
from gtm_agent.sidecars.kept_services import KeptServices
from gtm_agent.sources.kubernetes._route_parents import Attachment, ParentHistory, RouteParents
from gtm_agent.wasm.cache import FetchedPlugin, ModuleCache

WEB, DATABASE, FRONT = ServiceKey("shop", "web"), ServiceKey("data", "db"), ServiceKey("infra", "front")
LISTS_BY_FILE = {
    "endpoint-addresses.json": {"db.example.com": ("10.0.0.5",)},
    "leaders.json": {"data/db": ("10.0.0.5",), "data/db last passed": ("10.0.0.5",)},
    "kept-secrets.json": {"blog": ("shop/token",)},
    "starting-pods.json": {"shop/web": ("10.0.0.6", "host:shop.example.com")},
}


async def flush(saved, path):
    task = asyncio.create_task(saved.run())
    async with asyncio.timeout(60):
        while not path.exists():  # noqa: ASYNC110
            await asyncio.sleep(0.01)
    task.cancel()


async def write_lists(directory):
    for file_name, lists in LISTS_BY_FILE.items():
        saved = SavedAddresses(directory / file_name)
        for name, entries in lists.items():
            saved.set(name, entries)
        await flush(saved, directory / file_name)


async def write_route_parents(path):
    history, listener = ParentHistory(path), KubeGatewayListener("https", 443, "HTTPS", "*.example.com")
    attachment = Attachment(parent=("Gateway", FRONT), gateway=FRONT, listeners=(listener,))
    history.record(("HTTPRoute", WEB), "5f3a", RouteParents(attachments=(attachment,)))
    history.finish_listing()
    await flush(history.saved, path)


async def write_sidecar_policies(directory):
    listener = Listener(name="inbound")
    listener.address.socket_address.port_value = 80
    listener.metadata.filter_metadata[POLICY_METADATA].SetInParent()
    service = ExportedKubernetesService(
        key=WEB,
        intercepted_cluster_ips=("10.96.0.7",),
        selector=frozenset({("app", "web")}),
        target_ports=((80, 8080),),
        http_ports=frozenset({80}),
    )
    packed = pack_resources(str(WEB), [make_resource(LISTENER, listener.name, listener)])
    await KeptServices(directory).save(((service, packed),))


async def main(directory, running):
    await write_lists(directory)
    await write_route_parents(directory / "route-parents.json")
    await write_sidecar_policies(directory)
    assignment, _ = AssignmentCache(running).load()
    decision = ActiveDecision(active=ActiveCluster(cluster="eu", candidates=()), is_local=True)
    SessionClusters(directory).update(assignment, {DATABASE: decision})
    accepted = XdsSnapshot(resources={LISTENER: assignment.of(LISTENER)})
    AssignmentCache(directory / "accepted" / "eu-gw-1").save(accepted, "")
    settings = PluginSettings(key="shop/login", url="oci://registry.example.com/login:v1", config="{}")
    ModuleCache(directory / "wasm").save({settings.key: FetchedPlugin(settings, b"\0asm\1\0\0\0")})
    PrivateRangesWatcher("eu", directory, print)._save(parse_ranges("198.51.100.0/24,2001:db8::/32"))


if __name__ == "__main__":
    asyncio.run(main(*map(Path, sys.argv[1:])))
