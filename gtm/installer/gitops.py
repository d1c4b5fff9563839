# SPDX-License-Identifier: Apache-2.0
"""Recognizes a fleet whose pods a GitOps controller deploys, and checks the removal of its clusters. Pure."""

from collections.abc import Collection, Iterator, Mapping, Sequence

from gtm.installer.releases import AGENT, MANAGER
from gtm.installer.state import ClusterInstallState, RecordedFleetMember
from gtm.model.errors import ConfigError, GuardRefused

_INSTALLER_DESCRIPTIONS = ("gtm fleet apply", "Rollback")


def has_pods_without_release(state: ClusterInstallState) -> bool:
    """Argo CD applies the charts' objects itself."""
    return any(
        release.name in state.workload_release_names and not state.workload_values(release)
        for release in (MANAGER, AGENT)
    )


def has_foreign_release(state: ClusterInstallState) -> bool:
    """Flux upgrades the Helm releases. A failed revision has Helm's error as its description."""
    return any(
        state.workload_values(release)
        and installed.status == "deployed"
        and not installed.description.startswith(_INSTALLER_DESCRIPTIONS)
        for release, installed in state.releases.items()
    )


def check_forgotten(forgotten_clusters: Collection[str], known_clusters: Collection[str]) -> None:
    """Raise ConfigError for a name that the fleet neither has nor had."""
    if unknown := sorted(set(forgotten_clusters).difference(known_clusters)):
        fix = 'If the installer did not add it, see "Remove a cluster" in docs/start/kubernetes.md.'
        raise ConfigError(
            [f"--forget {name}: the fleet has no record of this cluster. {fix}" for name in unknown]
        )


def check_remaining_quorum(
    voters: Collection[str], healthy_voters: Collection[str], leaving: Collection[str]
) -> None:
    """Raise GuardRefused unless the members that stay have a quorum by themselves."""
    staying = set(voters).difference(leaving)
    healthy = staying.intersection(healthy_voters)
    if not healthy:
        raise GuardRefused(
            "no etcd member that stays in the fleet is part of a quorum. Nothing was changed. "
            "Start the members, or first run `gtm takeover SITE` for a surviving site."
        )
    if set(voters) != staying and 2 * len(healthy) <= len(staying):
        raise GuardRefused(
            f"removing {', '.join(sorted(set(voters) - staying))} would break etcd's quorum while "
            f"{', '.join(sorted(staying - healthy))} is down. Nothing was changed. Restore it first."
        )


def describe_removals(
    members: Sequence[RecordedFleetMember], living: Mapping[str, ClusterInstallState]
) -> Iterator[str]:
    for member in members:
        steps = ["drain"] if member.name in living else []
        steps += ["remove its etcd member"] if member.addresses.etcd else []
        steps += ["revoke its agent's access", "and delete its records and overrides"]
        yield f"{member.name}: {', '.join(steps)}"
        if member.addresses.dns:
            yield f"warning: remove the name server at {member.addresses.dns} from the delegation first."
    yield "A GitOps controller deploys the pods, so this run changes none."
