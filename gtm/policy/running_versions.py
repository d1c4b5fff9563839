# SPDX-License-Identifier: Apache-2.0
"""Finds the processes and gateways that are older than the minimum version, or than a feature needs. Pure."""

from gtm.model.document import Witness
from gtm.model.envoy_release import PATCHED_RELEASES, EnvoyRelease, format_release, has_access_fixes
from gtm.model.ids import ClusterName, GatewayName, WitnessName
from gtm.model.release import is_too_old
from gtm.model.world import World
from gtm.policy.multicluster.implicit_services import is_implied

WASM_FIX = "upgrade them to Envoy 1.38.2 or later"
ACCESS_FIX = (
    f"upgrade to Envoy {format_release(PATCHED_RELEASES[-1])} or later, "
    f"or to the patch release {' or '.join(map(format_release, PATCHED_RELEASES[:-1]))}"
)


def process_versions(world: World) -> dict[WitnessName, str]:
    """Return the version of each running manager, DNS node and agent, sorted by name."""
    if len(world.witnesses()) == 1 and any(map(is_implied, world.documents_of(Witness).values())):
        return {}  # `gtm up` is the only process, and its saved heartbeat may be from before an upgrade
    return {name: beat.version for name, beat in sorted(world.heartbeats.items()) if beat.version}


def too_old_processes(world: World) -> dict[WitnessName, str]:
    return {name: version for name, version in process_versions(world).items() if is_too_old(version)}


def too_old_gateways(world: World) -> list[tuple[ClusterName, GatewayName]]:
    """A gateway keeps serving without its agent, so its last report counts until its Cluster is deleted."""
    return sorted(
        (cluster, name)
        for cluster in world.gateways.keys() & world.clusters().keys()
        for name, status in world.gateways[cluster].items()
        if status.old_bootstrap
    )


def gateways_unsafe_for_wasm(world: World) -> list[str]:
    """Return each `cluster/gateway` whose Envoy can crash when it gets its first Wasm module."""
    return sorted(
        f"{cluster}/{name}"
        for cluster in world.gateways.keys() & world.clusters().keys()
        for name, status in world.gateways[cluster].items()
        if status.wasm_can_crash
    )


def gateways_without_access_fixes(world: World) -> dict[EnvoyRelease, list[str]]:
    """Return each `cluster/gateway` whose Envoy lacks a fix that access policies need, by release."""
    gateways: dict[EnvoyRelease, list[str]] = {}
    for cluster in sorted(world.gateways.keys() & world.clusters().keys()):
        for name, status in sorted(world.gateways[cluster].items()):
            for release in status.envoy_releases:
                if not has_access_fixes(release):
                    gateways.setdefault(release, []).append(f"{cluster}/{name}")
    return dict(sorted(gateways.items()))


def describe_too_old(
    processes: dict[WitnessName, str], gateways: list[tuple[ClusterName, GatewayName]]
) -> list[str]:
    return [
        *(f"{name} ({version})" for name, version in processes.items()),
        *(f"the bootstrap of gateway {cluster}/{name}" for cluster, name in gateways),
    ]
