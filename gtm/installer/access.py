# SPDX-License-Identifier: Apache-2.0
"""Checks that each context exists, and that its API server responds."""

import json
from collections.abc import Awaitable, Callable, Collection, Sequence

from gtm.installer.cluster import ClusterClient, CommandFailed, InstallError, in_parallel
from gtm.model.errors import ConfigError


async def check_each[Result](
    clusters: Sequence[ClusterClient], check: Callable[[ClusterClient], Awaitable[Result]]
) -> dict[str, Result]:
    """Return a read-only check's results by cluster name. Raises one error with all failures."""
    failures: list[ConfigError | InstallError] = []
    results: dict[str, Result] = {}

    async def run(cluster: ClusterClient) -> None:
        try:
            results[cluster.name] = await check(cluster)
        except (ConfigError, InstallError) as error:
            failures.append(error)

    await in_parallel(clusters, run)
    if not failures:
        return {cluster.name: results[cluster.name] for cluster in clusters}
    raise combined_error(failures)


def combined_error(failures: Collection[ConfigError | InstallError]) -> ConfigError | InstallError:
    texts = [*sorted({str(failure) for failure in failures}), "Nothing was changed."]
    lines = [line for text in texts for line in text.splitlines()]
    if any(isinstance(failure, ConfigError) for failure in failures):
        return ConfigError(lines)
    return InstallError("\n".join(lines))


async def server_version(cluster: ClusterClient) -> str:
    """Return the Kubernetes version. Raises ConfigError for a wrong context, and otherwise InstallError."""
    await _check_kubeconfig_context(cluster)
    try:
        output = await cluster.kubectl("get", "--raw=/version", "--request-timeout=60s")
    except CommandFailed as error:
        raise InstallError(
            f"cluster {cluster.name} is unreachable: {error.stderr}\n"
            f"Check the network and the credentials of {cluster.spec.context or cluster.spec.kubeconfig}."
        ) from None
    try:
        return str(json.loads(output)["gitVersion"])
    except ValueError, KeyError, TypeError:
        raise ConfigError(
            [f"cluster {cluster.name}: its context points to no Kubernetes API server"]
        ) from None


async def _check_kubeconfig_context(cluster: ClusterClient) -> None:
    """Without a valid context, kubectl would fall back to a server on localhost."""
    prefix = f"cluster {cluster.name}"
    try:
        config = json.loads(await cluster.kubectl("config", "view", "--output=json"))
    except CommandFailed as error:
        raise ConfigError(f"{prefix}: cannot read the kubeconfig: {error.stderr}".splitlines()) from None
    contexts = {entry["name"]: entry["context"] for entry in config.get("contexts") or ()}
    name = cluster.spec.context or config.get("current-context")
    if name not in contexts:
        missing = f"context {name}" if name else "current context"
        source = cluster.spec.kubeconfig or "the kubeconfig"
        raise ConfigError(
            [f"{prefix}: {source} has no {missing}. Its contexts are: {', '.join(contexts) or 'none'}"]
        )
    servers = {entry["name"]: entry["cluster"].get("server") for entry in config.get("clusters") or ()}
    if not servers.get(contexts[name].get("cluster")):
        raise ConfigError([f"{prefix}: context {name} has no server. Correct the kubeconfig."])
