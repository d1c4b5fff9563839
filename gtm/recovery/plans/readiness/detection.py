# SPDX-License-Identifier: Apache-2.0
"""Presents the verdict on a lost site as caveats, and as the commands that move the remaining services."""

import shlex
from collections.abc import Collection, Iterator
from dataclasses import dataclass, replace

from gtm.model.plan import RoutingPlan
from gtm.model.world import World
from gtm.recovery.switchover.observation import observe_groups
from gtm.routing.inputs.fleet import fleet_inputs_of
from gtm.routing.simulation.etcd_members import EtcdAfterLoss, EtcdMembers
from gtm.routing.simulation.loss_verdict import LossVerdict, describe_gaps
from gtm.routing.simulation.site_loss import assess_loss


@dataclass(frozen=True, slots=True, kw_only=True)
class ManualFailover:
    """What would not happen automatically, and the commands in the order to run them."""

    caveats: tuple[str, ...] = ()
    commands: tuple[str, ...] = ()


class LossDetection:
    """Evaluates the services that no recovery plan moves."""

    def __init__(
        self, world: World, routing: RoutingPlan, planned_services: Collection[str], down: Collection[str]
    ) -> None:
        self._routing, self._down = routing, down
        self._fleet = fleet_inputs_of(world)
        self._groups = [
            group
            for group in observe_groups(world)
            if not any(name in planned_services for name in group.services)
        ]

    def assess(self, lost: set[str], etcd: EtcdMembers | None) -> LossVerdict:
        return assess_loss(self._fleet, self._routing, lost, etcd)

    def after_loss(self, lost: set[str], recovered: Collection[str], takeover_member: str) -> ManualFailover:
        """Do the same as `manual_failover`. A `takeover_member` means that etcd would have no quorum."""
        verdict = assess_loss(self._fleet, self._routing, lost, is_store_reachable=not takeover_member)
        store = EtcdAfterLoss(takeover_member=takeover_member)
        return self.manual_failover(replace(verdict, etcd=store), lost, recovered)

    def manual_failover(
        self, verdict: LossVerdict, lost: set[str], recovered: Collection[str]
    ) -> ManualFailover:
        """`recovered` has the services that a plan's run moves."""
        gaps = [gap for gap in (*verdict.undetected, *verdict.late_gaps) if gap.service not in recovered]
        moves = sorted({gap.command for gap in gaps if gap.command and self._can_move(gap.service, lost)})
        member = verdict.etcd.takeover_member
        switchovers = list(self._switchovers(lost, has_quorum=not member))
        commands = [*switchovers, *moves]
        if member and commands:
            commands = [f"gtm takeover {shlex.quote(member)}", *switchovers]
        return ManualFailover(caveats=tuple(describe_gaps(gaps)), commands=tuple(commands))

    def _can_move(self, service: str, lost: set[str]) -> bool:
        """No command moves a service to a cluster that seems to be down too."""
        routes = self._routing.services[service].client_routes()
        usable = {each.cluster for route in routes for each in route.fallbacks}
        usable.update(name for route in routes for name in route.weights)
        return bool(usable.difference(lost, self._down))

    def _switchovers(self, lost: set[str], *, has_quorum: bool) -> Iterator[str]:
        for group in self._groups:
            is_automatic = group.mode == "leader" or (group.mode == "healthCheck" and has_quorum)
            standbys = [
                name
                for name, state in group.clusters.items()
                if name not in lost and name not in self._down and not state.cannot_open
            ]
            if group.record.cluster in lost and standbys and not is_automatic:
                fenced = " ".join(f"--fenced {name}" for name in sorted(lost & group.clusters.keys()))
                yield f"gtm switchover {group.services[0]} --to {standbys[0]} {fenced}"
