# SPDX-License-Identifier: Apache-2.0
"""A model of a gateway and its xDS stream, with one delivery or acknowledgement at a time."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

from envoy.config.cluster.v3 import cluster_pb2
from envoy.config.endpoint.v3 import endpoint_pb2
from envoy.config.listener.v3 import listener_pb2
from envoy.config.route.v3 import route_components_pb2, route_pb2

from gtm.model.ids import Position
from gtm.xds.phased_updates.phases import XdsUpdateState, XdsUpdateStep, advance_xds_update
from gtm.xds.phased_updates.route_tables import parse_route_config
from gtm.xds.resource import (
    CLUSTER,
    ENDPOINT,
    LISTENER,
    PUSH_ORDER,
    ROUTE,
    Resource,
    XdsSnapshot,
    make_resource,
    make_snapshot,
)

SIDES = ("egress", "ingress")


@dataclass(frozen=True)
class Service:
    """A service in a target snapshot: its Envoy clusters, domains, and route and weight revisions."""

    name: str
    clusters: tuple[str, ...]
    domains: tuple[str, ...]
    routes: int = 0
    weights: int = 0


def target(services: Iterable[Service], listeners: Iterable[str] = SIDES) -> XdsSnapshot:
    """Return a complete snapshot with these services on every listener."""
    services = list(services)
    names = sorted({name for service in services for name in service.clusters})
    weights = {name: service.weights for service in services for name in service.clusters}
    resources: list[Resource] = []
    for name in names:
        resources.append(make_resource(CLUSTER, name, cluster_pb2.Cluster(name=name)))
        assignment = endpoint_pb2.ClusterLoadAssignment(cluster_name=name)
        assignment.endpoints.add().priority = weights[name]
        resources.append(make_resource(ENDPOINT, name, assignment))
    for listener in listeners:
        resources.append(make_resource(LISTENER, listener, listener_pb2.Listener(name=listener)))
        resources.append(make_resource(ROUTE, listener, _routes(listener, services)))
    return make_snapshot(Position(1, 1), resources)


def _routes(listener: str, services: Iterable[Service]) -> route_pb2.RouteConfiguration:
    message = route_pb2.RouteConfiguration(name=listener)
    for service in services:
        host = message.virtual_hosts.add(name=service.name, domains=service.domains)
        host.routes.extend(
            route_components_pb2.Route(
                name=f"{service.routes}", route=route_components_pb2.RouteAction(cluster=cluster)
            )
            for cluster in service.clusters
        )
    return message


@dataclass
class Gateway:
    """One gateway's resources, and its acknowledgements that are still in flight."""

    resources: dict[str, dict[str, Resource]] = field(default_factory=lambda: {url: {} for url in PUSH_ORDER})
    pending_acks: list[tuple[str, dict[str, str]]] = field(default_factory=list)
    acknowledged: dict[str, Mapping[str, str]] = field(default_factory=dict)

    def deliver(self, published: XdsSnapshot, type_url: str) -> None:
        """Deliver one resource type. A new route configuration waits for its clusters and endpoints."""
        if type_url == ROUTE and any(
            name not in self.acknowledged.get(ROUTE, {}) for name in published.of(ROUTE)
        ):
            for needed in (CLUSTER, ENDPOINT):
                if any(name not in self.resources[needed] for name in published.of(needed)):
                    return
        if self.resources[type_url] != published.of(type_url):
            self.resources[type_url] = dict(published.of(type_url))
            versions = {name: resource.version for name, resource in self.resources[type_url].items()}
            self.pending_acks.append((type_url, versions))

    def answer(self) -> None:
        """Deliver the oldest acknowledgement."""
        if self.pending_acks:
            type_url, versions = self.pending_acks.pop(0)
            self.acknowledged = {**self.acknowledged, type_url: versions}

    def reconnect(self) -> None:
        """Open a new stream. The gateway reports its versions again, in the order of Envoy's requests."""
        self.acknowledged = {}
        self.pending_acks = [
            (url, {name: resource.version for name, resource in self.resources[url].items()})
            for url in (CLUSTER, ENDPOINT, LISTENER, ROUTE)
            if url == CLUSTER or self.resources[url]
        ]

    def dangling(self) -> set[str]:
        """Return the Envoy clusters that the routes use, but whose definition or endpoints are missing."""
        wanted = {
            name
            for resource in self.resources[ROUTE].values()
            for name in parse_route_config(resource).clusters
        }
        return wanted - (self.resources[CLUSTER].keys() & self.resources[ENDPOINT].keys())

    def hosts(self, listener: str) -> set[str]:
        """Return the virtual hosts of one listener."""
        resource = self.resources[ROUTE].get(listener)
        return set(parse_route_config(resource).hosts) if resource else set()


@dataclass
class Run:
    """One gateway driven through targets."""

    wanted: XdsSnapshot
    gateway: Gateway = field(default_factory=Gateway)
    state: XdsUpdateState = field(default_factory=XdsUpdateState)
    now: float = 1000.0

    def step(self) -> XdsUpdateStep:
        """Decide and publish."""
        step = advance_xds_update(self.state, self.wanted, self.gateway.acknowledged, self.now)
        self.state = step.next_state
        return step

    def settle(self, rounds: int = 12) -> None:
        """Deliver and acknowledge everything until the state is stable."""
        for _ in range(rounds):
            self.step()
            for type_url in PUSH_ORDER:
                assert self.state.published is not None
                self.gateway.deliver(self.state.published, type_url)
            while self.gateway.pending_acks:
                self.gateway.answer()
        self.step()
