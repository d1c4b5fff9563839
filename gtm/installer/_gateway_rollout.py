# SPDX-License-Identifier: Apache-2.0
"""Makes a cluster's gateways roll after its agents, although one chart holds both.

Otherwise a new gateway would get its listeners from an old agent. The new agent would replace them while
the gateway serves, which resets arriving connections and ends open sessions.
"""

import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from gtm.installer.cluster import ClusterClient, CommandFailed, InstallError
from gtm.installer.fleet_file import HelmValues
from gtm.installer.installation import Installation
from gtm.installer.releases import AGENT
from gtm.installer.workloads import wait_for_workloads

_DEPLOYMENT = f"{AGENT.name}-gateway"
_AGENTS = f"app.kubernetes.io/instance={AGENT.name},app.kubernetes.io/component=agent"
_PAUSED_BY = "gtm.internal/paused-by"
"""Tells the pause of a killed run from an operator's pause."""


@asynccontextmanager
async def gateways_after_agents(installation: Installation, cluster: ClusterClient) -> AsyncIterator[None]:
    """Pause the gateways' rollout until the agents that the block installs are ready, or the run fails."""
    options = installation.options
    installed = installation.state_by_cluster[cluster.name].workload_values(AGENT)
    must_pause = options.wait_for_ready and _must_wait(installed, installation.values(cluster, AGENT))
    try:
        if must_pause:
            await _pause_gateways(cluster)
        yield
        if must_pause:
            await wait_for_workloads(cluster, _AGENTS, options.timeout_s, installation.progress)
    finally:
        await resume_gateways(cluster)


async def resume_gateways(cluster: ClusterClient) -> None:
    """End the installer's own pause, if there is one. Raises InstallError."""
    try:
        deployment = await cluster.get("deployment", _DEPLOYMENT)
        if deployment and _PAUSED_BY in deployment["metadata"].get("annotations", {}):
            await _set_paused(cluster, paused=False)
    except CommandFailed as error:
        raise InstallError(
            f"{error}\nThe rollout of {_DEPLOYMENT} may be paused. Run the command again to resume it."
        ) from error


def _must_wait(installed: HelmValues, desired: HelmValues) -> bool:
    """Return whether the agents get a new image, and the running gateways can work with them."""
    old, new = AGENT.with_defaults(installed), AGENT.with_defaults(desired)
    return bool(old["image"] != new["image"]) and _shared_settings(old) == _shared_settings(new)


def _shared_settings(values: HelmValues) -> tuple[object, ...]:
    identity = values["identity"]
    return values["gateway"]["ports"], values["trustDomain"], identity["provider"], identity["secrets"]


async def _pause_gateways(cluster: ClusterClient) -> None:
    deployment = await cluster.get("deployment", _DEPLOYMENT)
    if deployment and not deployment["spec"].get("paused"):
        await _set_paused(cluster, paused=True)


async def _set_paused(cluster: ClusterClient, *, paused: bool) -> None:
    annotations = {_PAUSED_BY: "gtm fleet apply" if paused else None}
    patch = {"metadata": {"annotations": annotations}, "spec": {"paused": paused}}
    await cluster.kubectl("patch", "deployment", _DEPLOYMENT, "--type=merge", f"--patch={json.dumps(patch)}")
