# SPDX-License-Identifier: Apache-2.0
"""Builds the view of each cluster that all services share: liveness, gateways and withdrawals.

It uses only recorded facts and the cluster's own reports. Votes have no effect until they are recorded.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

from gtm.health.liveness import liveness
from gtm.model.document import Cluster
from gtm.model.geography.cloud_regions import coordinates_of_region
from gtm.model.ids import Side
from gtm.model.ledger import ClusterLedger
from gtm.model.locality import Coordinates, Locality
from gtm.model.plan import ClusterVerdict, Liveness
from gtm.model.report import ClusterProfile, Gateway
from gtm.model.vote import Vantage
from gtm.model.world import World


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterView:
    """One cluster. `ramps_paused_at` is the plan time at which its ramps paused, or None if they run.

    `self_probe_failed_listeners` holds the listeners that its own agent cannot reach on any gateway.
    `region` is the declared region, which policies and quorums use. `locality` is for ranking, and may hold
    the name of a cluster that has no Cluster resource.
    """

    name: str
    is_lifecycle_active: bool
    lifecycle_state: str
    site: str
    region: str
    locality: Locality
    labels: Mapping[str, str]
    coordinates: Coordinates | None
    ledger: ClusterLedger
    verdict: ClusterVerdict
    ramps_paused_at: float | None
    self_probe_failed_listeners: tuple[str, ...]
    offered_listeners: tuple[Side, ...]
    kubernetes_uid: str = ""

    @property
    def is_fully_healthy(self) -> bool:
        """Return whether it is active and FRESH, has both listeners, and has no known failure."""
        ledger, verdict = self.ledger, self.verdict
        if (
            ledger.lost is not None
            or ledger.sides
            or ledger.links
            or self.self_probe_failed_listeners
            or not self.is_lifecycle_active
        ):
            return False
        usable = bool(verdict.ingress_gateways and verdict.public_gateways)
        return usable and verdict.liveness is Liveness.FRESH and self.ramps_paused_at is None

    @property
    def is_agentless(self) -> bool:
        """Whether it has only targets."""
        return self.verdict.agentless is True

    def offers(self, side: Side) -> bool:
        return side in self.offered_listeners

    def gateways(self, side: Side) -> tuple[str, ...]:
        """Return the names of the gateways that are usable on this listener."""
        return self.verdict.ingress_gateways if side is Side.INGRESS else self.verdict.public_gateways


def view_fleet(world: World) -> dict[str, ClusterView]:
    """Return the views of all clusters, declared or only named in `targets`, sorted by name."""
    declared, agentless = world.clusters(), world.agentless_clusters()
    views = {name: _cluster_view(world, name, cluster) for name, cluster in declared.items()}
    for name in agentless:
        views[name] = (
            view_for_agentless_targets(views[name]) if name in views else _undeclared_cluster_view(name)
        )
    client_map = world.client_map()
    if client_map is not None and client_map.spec.locates_sites:
        views = {name: _located(view) for name, view in views.items()}
    return dict(sorted(views.items())) if agentless else views


def _located(view: ClusterView) -> ClusterView:
    locality = view.locality if view.region else Locality(view.name)
    return replace(
        view, locality=locality, coordinates=view.coordinates or coordinates_of_region(locality.region)
    )


def view_for_agentless_targets(cluster_view: ClusterView) -> ClusterView:
    """Return the view that applies to a cluster's targets. They depend on no agent, so they need not join."""
    if cluster_view.is_agentless:
        return cluster_view
    active = cluster_view.lifecycle_state != "leaving"
    return replace(
        cluster_view,
        is_lifecycle_active=active,
        lifecycle_state="active" if active else cluster_view.lifecycle_state,
        ledger=ClusterLedger(),
        verdict=ClusterVerdict(liveness=Liveness.FRESH, active=active, agentless=True),
        ramps_paused_at=None,
        self_probe_failed_listeners=(),
        offered_listeners=(),
    )


def _undeclared_cluster_view(cluster_name: str) -> ClusterView:
    return ClusterView(
        name=cluster_name,
        is_lifecycle_active=True,
        lifecycle_state="active",
        site=cluster_name,
        region="",
        locality=Locality(),
        labels={},
        coordinates=None,
        ledger=ClusterLedger(),
        verdict=ClusterVerdict(liveness=Liveness.FRESH, active=True, agentless=True),
        ramps_paused_at=None,
        self_probe_failed_listeners=(),
        offered_listeners=(),
    )


def gateways_with_listener(gateways: Sequence[Gateway], side: Side) -> tuple[str, ...]:
    """Return the names of the gateways that have this listener, in profile order."""
    return tuple(gateway.name for gateway in gateways if _port(gateway, side) > 0)


def reachable(vantage: Vantage | None, gateway_names: tuple[str, ...], side: Side) -> bool | None:
    """Return whether a witness reaches this listener on any of these gateways, or None without results."""
    if vantage is None:
        return None
    results = []
    for name in gateway_names:
        probe = vantage.gateways.get(name)
        if probe is None:
            continue
        is_reachable = probe.ingress if side is Side.INGRESS else probe.public
        if is_reachable is not None:
            results.append(is_reachable)
    return any(results) if results else None


def _cluster_view(world: World, cluster_name: str, cluster: Cluster) -> ClusterView:
    profile = world.profiles.get(cluster_name, ClusterProfile())
    ledger = world.cluster_ledgers.get(cluster_name, ClusterLedger())
    state = liveness(world, cluster_name)
    own_vantage = world.vantages[cluster_name].get(cluster_name) if cluster_name in world.vantages else None
    usable = {side: _usable_gateways(profile, ledger, own_vantage, side) for side in Side}
    coordinates = cluster.spec.coordinates
    return ClusterView(
        name=cluster_name,
        is_lifecycle_active=cluster.spec.state == "active",
        lifecycle_state=cluster.spec.state,
        site=cluster.site,
        region=cluster.spec.locality.region,
        locality=Locality(
            cluster.spec.locality.region, cluster.spec.locality.zone, cluster.spec.locality.sub_zone
        ),
        labels=cluster.metadata.labels,
        coordinates=Coordinates(coordinates.latitude, coordinates.longitude)
        if coordinates
        else profile.coordinates,
        ledger=ledger,
        verdict=ClusterVerdict(
            liveness=state,
            active=cluster.spec.state == "active",
            silent_since=ledger.silent.at if ledger.silent else None,
            sides_out=tuple(sorted(ledger.sides)),
            links_down=tuple(sorted(ledger.links)),
            gateways=profile.gateways,
            ingress_gateways=usable[Side.INGRESS],
            public_gateways=usable[Side.PUBLIC],
        ),
        offered_listeners=tuple(side for side in Side if gateways_with_listener(profile.gateways, side)),
        kubernetes_uid=profile.kubernetes_uid or "",
        ramps_paused_at=_ramps_paused_at(world, ledger, state),
        self_probe_failed_listeners=tuple(
            side.value
            for side in Side
            if reachable(own_vantage, gateways_with_listener(profile.gateways, side), side) is False
        ),
    )


def _usable_gateways(
    profile: ClusterProfile, ledger: ClusterLedger, cluster_agent_vantage: Vantage | None, side: Side
) -> tuple[str, ...]:
    """Return the gateways that are neither withdrawn by quorum nor failing their own agent's probe.

    Gateway withdrawals never remove all gateways of a listener. A separate vote decides that.
    """
    names = gateways_with_listener(profile.gateways, side)
    not_withdrawn = tuple(name for name in names if f"{name}/{side.value}" not in ledger.gateways) or names
    return tuple(
        name for name in not_withdrawn if reachable(cluster_agent_vantage, (name,), side) is not False
    )


def _ramps_paused_at(world: World, ledger: ClusterLedger, state: Liveness) -> float | None:
    if state is Liveness.FRESH:
        return None
    return ledger.silent.at if ledger.silent else world.clock


def _port(gateway: Gateway, side: Side) -> int:
    return gateway.ports.ingress if side is Side.INGRESS else gateway.ports.public
