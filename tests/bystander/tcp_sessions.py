# SPDX-License-Identifier: Apache-2.0
"""Edits of a service that must not disturb its own TCP sessions."""

from dataclasses import replace

from tests.bystander.manifests import DATABASE, bystander_service, resource
from tests.bystander.operations import _apply, _delete
from tests.bystander.scene import Scene
from tests.support.ports import free_port
from tests.upgrade.fleet import wait_until_empty


async def session_edits(scene: Scene) -> None:
    """Edit the policies and hosts of a single-active service that has local and remote sessions."""
    fleet, port = scene.fleet, free_port()
    manifest = bystander_service(DATABASE, port)
    manifest["spec"]["routing"] = {"singleActive": "manual"}
    paths = [replace(fleet.egress(cluster, DATABASE), tcp_port=port) for cluster in ("eu", "us")]
    pool = {"host": DATABASE.name, "trafficPolicy": {"connectionPool": {"tcp": {"idleTimeout": "8h"}}}}
    rule = resource("networking.istio.io/v1", "DestinationRule", DATABASE, pool)

    def deny(cidr: str) -> dict:
        rules = [{"from": [{"source": {"ipBlocks": [cidr]}}]}]
        spec = {"selector": {"matchLabels": {"app": DATABASE.name}}, "action": "DENY", "rules": rules}
        return resource("security.istio.io/v1", "AuthorizationPolicy", DATABASE, spec)

    async def open_in_us() -> list[str]:
        async with fleet.client() as api:
            await api.switchover(f"{DATABASE.namespace}/{DATABASE.name}", "us")
        return []

    await _apply(scene, manifest)
    await wait_until_empty(open_in_us)
    for path in paths:
        await fleet.wait_until_serving(path)
    async with scene.traffic.on(paths):
        manifest["spec"]["hosts"].append(f"second-{manifest['spec']['hosts'][0]}")
        for edit in (deny("10.1.0.0/16"), deny("203.0.113.0/24"), rule, manifest):
            await _apply(scene, edit)
        await _delete(scene, [rule])
    # Removing a port's last rule on addresses closes its sessions between clusters.
    await _delete(scene, [deny(""), manifest])
