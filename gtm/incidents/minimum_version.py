# SPDX-License-Identifier: Apache-2.0
"""The incident of processes and Envoy bootstraps that are older than the minimum version."""

from collections.abc import Iterator

from gtm.incidents.wording import abbreviate_names
from gtm.model.incident import Incident, IncidentSeverity
from gtm.model.release import MINIMUM_VERSION
from gtm.model.world import World
from gtm.policy.running_versions import describe_too_old, too_old_gateways, too_old_processes


def minimum_version_incidents(world: World) -> Iterator[Incident]:
    processes = too_old_processes(world)
    gateways = [(cluster, name) for cluster, name in too_old_gateways(world) if cluster in world.heartbeats]
    effects, steps = [], []
    if processes:
        effects.append("Such a process may ignore resources, and route differently from the others.")
        steps.append("Upgrade each process. `gtm witnesses -o json` shows the versions.")
    if gateways:
        effects.append(
            "Such a gateway may report no signals, applies no adaptiveConcurrency, waits on a frozen peer, "
            "and cannot confirm that it has closed a single-active service."
        )
        steps.append("Restart each gateway with the output of `gtm xds bootstrap`.")
    if names := describe_too_old(processes, gateways):
        clusters = {*(processes.keys() & world.clusters().keys()), *(cluster for cluster, _ in gateways)}
        yield Incident(
            id="version-too-old/fleet",
            kind="version-too-old",
            severity=IncidentSeverity.CRITICAL,
            summary=f"older than the minimum version {MINIMUM_VERSION}: {abbreviate_names(names)}",
            clusters=tuple(sorted(clusters)),
            effect=" ".join(effects),
            reaction="No service can turn on singleActive.",
            next_step=" ".join(steps),
        )
