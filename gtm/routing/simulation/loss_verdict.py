# SPDX-License-Identifier: Apache-2.0
"""The answer to "can we lose this site?", and its wording. `site_loss.assess_loss` computes it."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from enum import Enum, auto

from gtm.model.ids import ClusterName, Sentence, ServiceName
from gtm.model.plan import ServicePlan
from gtm.routing.simulation.etcd_members import EtcdAfterLoss


class Cause(Enum):
    """Why a service would not leave a lost cluster by itself."""

    BOUND = auto()
    SINGLE_ACTIVE = auto()
    NO_OTHER_CLUSTER = auto()
    NO_HEALTH_CHECK = auto()
    UNCHECKED_TARGET = auto()
    WEAK_HEALTH_CHECK = auto()
    """A load balancer can pass the service's `healthCheck` without its cluster."""
    SLOW_HEALTH_CHECK = auto()
    """The service would leave, but only after more than a minute."""
    NO_WITNESS = auto()
    WITNESS_CANNOT_CHECK = auto()
    ISOLATED_WITNESS = auto()
    UNREACHED_LOAD_BALANCER = auto()
    TCP_ONLY = auto()
    """The ingress has no HTTP check at some address."""
    WITNESS_QUORUM = auto()
    ETCD_QUORUM = auto()
    ETCD_UNKNOWN = auto()
    ETCD_UNREACHABLE = auto()
    NO_DNS_NODE = auto()
    NO_PASSING_ALTERNATIVE = auto()
    """A DNS node would notice the loss, but no other cluster passes its own checks."""


NOWHERE_TO_GO = frozenset({Cause.BOUND, Cause.SINGLE_ACTIVE, Cause.NO_OTHER_CLUSTER})
"""The causes for which detecting the loss would not help."""
ETCD_CAUSES = frozenset({Cause.ETCD_QUORUM, Cause.ETCD_UNKNOWN, Cause.ETCD_UNREACHABLE})
LOAD_BALANCER_ASSUMPTION = "if the load balancer stops responding or gives errors"


@dataclass(frozen=True, slots=True)
class Diagnosis:
    cause: Cause
    reason: str
    fix: str
    """What closes the gap before the loss."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Gap:
    """A service that would keep a lost cluster in its DNS answers, or be lost with it."""

    service: ServiceName
    cluster: ClusterName
    cause: Cause
    reason: str
    fix: str
    """What closes the gap before the loss."""
    command: str = ""
    """The command that moves the service after the loss, or '' if forcing the cluster down would not."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LossVerdict:
    """What would not fail over by itself after a loss."""

    gaps: tuple[Gap, ...] = ()
    """Sorted by service and cluster."""
    standby_gaps: tuple[Gap, ...] = ()
    """The lost clusters that DNS does not return now, and that would stay in rotation as standbys."""
    late_gaps: tuple[Gap, ...] = ()
    """The services that would leave by themselves, but not within a minute."""
    cluster_gaps: Mapping[ClusterName, tuple[Diagnosis, ...]] = field(default_factory=dict)
    """Why the witnesses could not vote a cluster out. DNS nodes may still drop it by their own checks."""
    etcd: EtcdAfterLoss = field(default_factory=EtcdAfterLoss)
    dns_plans: Mapping[ServiceName, ServicePlan] = field(default_factory=dict)
    """The client routes after the loss, for each service whose loss would go undetected."""
    assumption: str = ""
    """The condition on which the services without a gap leave a load balancer that outlives its cluster."""
    unchecked_hosts: tuple[Sentence, ...] = ()
    """One sentence for each host that gtm cannot check in a lost cluster."""

    @property
    def is_plain_yes(self) -> bool:
        return not (self.gaps or self.late_gaps)

    @property
    def services(self) -> frozenset[ServiceName]:
        """The only services that may keep a lost cluster in their answers."""
        return frozenset(gap.service for gap in (*self.gaps, *self.late_gaps))

    @property
    def undetected(self) -> list[Gap]:
        """The gaps of the services that could run elsewhere."""
        return [gap for gap in self.gaps if gap.cause not in NOWHERE_TO_GO]


def group_gaps(gaps: Iterable[Gap]) -> list[list[Gap]]:
    """Group the gaps that differ only in their service."""
    groups: dict[tuple[ClusterName, Cause, str], list[Gap]] = {}
    for gap in gaps:
        groups.setdefault((gap.cluster, gap.cause, gap.reason), []).append(gap)
    return list(groups.values())


def describe_gaps(gaps: Iterable[Gap]) -> list[Sentence]:
    """Return a sentence for each undetected loss. The services behind one ingress share a sentence."""
    sentences = []
    for first, *others in group_gaps(gaps):
        cluster = first.cluster
        if first.cause is Cause.TCP_ONLY:
            services = first.service + (f" and {len(others)} more" if others else "")
            sentences.append(
                f"{services}: {first.reason}. DNS would keep returning {cluster} "
                "if its load balancer accepts connections and responds 503"
            )
            continue
        effect = f"the loss of {cluster} would not be detected, so DNS would keep returning it"
        if first.cause is Cause.ETCD_UNKNOWN:
            effect = f"DNS may keep returning {cluster}"
        elif first.cause is Cause.SLOW_HEALTH_CHECK:
            effect = f"DNS would drop {cluster} late"
        elif first.cause in (Cause.ETCD_QUORUM, Cause.NO_PASSING_ALTERNATIVE):
            effect = f"DNS would keep returning {cluster}"
        sentences += [f"{gap.service}: {effect}: {gap.reason}" for gap in (first, *others)]
    return sentences
