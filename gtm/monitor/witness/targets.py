# SPDX-License-Identifier: Apache-2.0
"""Selects the targets that a witness probes and the identity that each must present. Does no IO.

Targets are the ingress and public listeners of all active clusters at other sites, plus the declared
witnesses there that have a readiness address. With many witnesses, each probes only its share of clusters.
"""

from collections.abc import Iterable
from dataclasses import dataclass

from gtm.identity.spiffe_id import gateway_id, gateway_server_name
from gtm.model.document import Cluster
from gtm.model.ids import Side
from gtm.model.report import Gateway
from gtm.model.world import World


@dataclass(frozen=True, slots=True, kw_only=True)
class ListenerTarget:
    """One gateway listener at one address.

    For an ingress listener, `spiffe_id` is the only accepted ID and `spiffe_bundle_json` is its trust
    domain's bundle (empty if unknown, which prevents verification). `is_tcp_check_only` selects a TCP health
    check.
    """

    cluster: str
    gateway: str
    listener: Side
    address: str
    port: int
    spiffe_id: str = ""
    server_name: str = ""
    spiffe_bundle_json: str = ""
    is_tcp_check_only: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class PeerWitnessTarget:
    """Another witness that answers `GET /.gtm/ready` over mutual TLS."""

    witness: str
    address: str
    port: int


@dataclass(frozen=True, slots=True, kw_only=True)
class WitnessTargets:
    """Everything to probe in one round."""

    listeners: tuple[ListenerTarget, ...] = ()
    peer_witnesses: tuple[PeerWitnessTarget, ...] = ()
    clusters: tuple[str, ...] = ()


class LoadBalancerPort:
    """Chooses the port of a load balancer's next TCP check.

    An Ingress has no `tls` if the cloud holds the certificate, and its port 80 may then be closed. So until
    port 80 has accepted a connection, each failure switches between the ports 80 and 443.
    """

    def __init__(self, reported_port: int) -> None:
        self.number = reported_port
        self._is_settled = reported_port != 80

    def record(self, *, has_connected: bool) -> None:
        if has_connected:
            self._is_settled |= self.number == 80
        elif not self._is_settled:
            self.number = 443 if self.number == 80 else 80


def find_targets(
    world: World, witness_name: str, witness_site: str, only_clusters: Iterable[str] | None = None
) -> WitnessTargets:
    """Return the targets of witness `witness_name` at `witness_site`. `only_clusters` limits the clusters."""
    limit = None if only_clusters is None else set(only_clusters)
    clusters = [
        resource
        for cluster, resource in world.clusters().items()
        if resource.spec.state == "active"
        and resource.site != witness_site
        and (limit is None or cluster in limit)
    ]
    return WitnessTargets(
        listeners=tuple(
            target for resource in clusters for target in _cluster_listener_targets(world, resource)
        ),
        peer_witnesses=tuple(
            PeerWitnessTarget(witness=peer.name, address=address, port=port)
            for peer in world.witnesses().values()
            if peer.ready and peer.name != witness_name and peer.site != witness_site
            for address, port in [_split_host_port(peer.ready)]
        ),
        clusters=tuple(resource.metadata.name for resource in clusters),
    )


def gateway_listener_targets(
    cluster: str, gateway: Gateway, trust_domain: str, spiffe_bundle_json: str
) -> list[ListenerTarget]:
    """Return a target for each of a gateway's listeners at each of its addresses."""
    targets = []
    for address in gateway.addresses:
        if gateway.ports.ingress:
            targets.append(
                ListenerTarget(
                    cluster=cluster,
                    gateway=gateway.name,
                    listener=Side.INGRESS,
                    address=address,
                    port=gateway.ports.ingress,
                    spiffe_id=str(gateway_id(trust_domain, cluster)),
                    server_name=gateway_server_name(cluster),
                    spiffe_bundle_json=spiffe_bundle_json,
                )
            )
        if gateway.ports.public:
            targets.append(public_target(cluster, gateway, address))
    return targets


def public_target(cluster: str, gateway: Gateway, address: str) -> ListenerTarget:
    return ListenerTarget(
        cluster=cluster,
        gateway=gateway.name,
        listener=Side.PUBLIC,
        address=address,
        port=gateway.ports.public,
        is_tcp_check_only=gateway.is_foreign,
    )


def _cluster_listener_targets(world: World, resource: Cluster) -> list[ListenerTarget]:
    name = resource.metadata.name
    trust_domain = resource.spec.trust_domain
    if trust_domain is None:
        return []
    profile = world.profiles.get(name)
    bundle = world.trust.get(trust_domain) or world.bundles.get(name) or ""
    gateways = profile.gateways if profile else ()
    return [
        target
        for gateway in gateways
        for target in gateway_listener_targets(name, gateway, trust_domain, bundle)
    ]


def _split_host_port(address: str) -> tuple[str, int]:
    host, _, port = address.rpartition(":")
    return host.strip("[]"), int(port)
