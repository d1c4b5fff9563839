# SPDX-License-Identifier: Apache-2.0
"""The names, addresses and ports of the lab's processes.

There are three sites, each a region and a cluster. eu runs etcd-1, manager-1 and dns-1; us runs etcd-2 and
manager-2; ap runs etcd-3 and dns-2. eu has two gateways and the others have one. Each site has two zones,
each with one backend process that serves two endpoint addresses: one of version v1 and one of v2.

With two sites, dns-2 runs in us. ap is then absent, or is a tie-breaker with only etcd-3 and a witness.
"""

from collections.abc import Callable
from dataclasses import dataclass, replace

from gtm.model.locality import Coordinates

CONTROL_DOMAIN = "control.gtm.internal"
DNS_ORIGIN = "shop.example.com"
LEASE_S = 6
HEARTBEAT_S = 1.5
PROBE_INTERVAL_S = 1.0
_LONGEST_ROUND_TRIP_S = 0.16
"""The lab's short timeouts suit round trips up to this one."""
RAMP_STEP = 0.25
RAMP_EVERY_S = 2.0
VERSIONS = ("v1", "v2")
PickPort = Callable[[str], int]


@dataclass(frozen=True, slots=True, kw_only=True)
class GatewayLayout:
    """The addresses of one Envoy."""

    name: str
    address: str
    zone: str
    egress_port: int
    ingress_port: int
    public_port: int
    admin_port: int


@dataclass(frozen=True, slots=True, kw_only=True)
class BackendLayout:
    """One backend process and the endpoint addresses it serves."""

    name: str
    zone: str
    addresses: tuple[str, ...]
    port: int

    @property
    def address_by_version(self) -> dict[str, str]:
        """The endpoint address for each value of the label `version`."""
        return dict(zip(VERSIONS, self.addresses, strict=True))


@dataclass(frozen=True, slots=True, kw_only=True)
class SidecarLayout:
    """A workload's sidecar.

    With an `inbound_port`, it forwards to `application_port` on 127.0.0.1.
    """

    workload: str
    address: str
    outbound_port: int
    admin_port: int
    inbound_port: int = 0
    application_port: int = 0

    @property
    def name(self) -> str:
        return f"sidecar-{self.workload}"

    @property
    def proxy(self) -> str:
        """`address:port` of the outbound listener."""
        return f"{self.address}:{self.outbound_port}"


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterLayout:
    """The processes and addresses of one cluster."""

    name: str
    subnet_octet: int
    coordinates: Coordinates
    gateways: tuple[GatewayLayout, ...]
    backends: tuple[BackendLayout, ...]
    replacement_backends: tuple[BackendLayout, ...]
    agent_xds_address: str
    agent_api_address: str
    client_address: str
    """The source IP address of the simulated external client in this cluster's region."""
    sidecars: tuple[SidecarLayout, ...] = ()
    sidecar_xds_address: str = ""

    @property
    def trust_domain(self) -> str:
        """Each lab cluster is a trust domain of its own."""
        return f"{self.name}.lab.gtm.internal"


@dataclass(frozen=True, slots=True, kw_only=True)
class EtcdMemberLayout:
    name: str
    site: str
    address: str
    client_port: int
    peer_port: int


@dataclass(frozen=True, slots=True, kw_only=True)
class ManagerLayout:
    """A manager, DNS node or witness. Its dashboard uses plain HTTP."""

    name: str
    site: str
    api_address: str
    health_address: str
    dashboard_address: str
    xds_address: str = ""
    dns_address: str = ""

    @property
    def role(self) -> str:
        if self.xds_address:
            return "manager"
        return "dns" if self.dns_address else "witness"


@dataclass(frozen=True, slots=True, kw_only=True)
class Topology:
    clusters: tuple[ClusterLayout, ...]
    etcd_members: tuple[EtcdMemberLayout, ...]
    managers: tuple[ManagerLayout, ...]
    dns_nodes: tuple[ManagerLayout, ...]
    witnesses: tuple[ManagerLayout, ...] = ()
    """The processes that only check other sites and vote."""
    round_trip_s: float = 0.0
    """The round trip between any two sites."""

    @property
    def nodes(self) -> tuple[ManagerLayout, ...]:
        """The managers, DNS nodes and witnesses."""
        return (*self.managers, *self.dns_nodes, *self.witnesses)

    @property
    def subnet_by_site(self) -> dict[str, str]:
        return {member.site: f"{member.address.rpartition('.')[0]}.0/24" for member in self.etcd_members}

    def describe_processes(self) -> str:
        gateway_count = sum(len(cluster.gateways) for cluster in self.clusters)
        backend_count = sum(len(cluster.backends) for cluster in self.clusters)
        return (
            f"{len(self.managers)} managers, {len(self.dns_nodes)} DNS nodes, {len(self.clusters)} agents, "
            f"{gateway_count} Envoys, {backend_count} backends"
        )

    def cluster(self, name: str) -> ClusterLayout:
        """By name; raises KeyError."""
        return {cluster.name: cluster for cluster in self.clusters}[name]

    def backend(self, name: str) -> BackendLayout:
        """By name; raises KeyError."""
        backends = (
            backend for site in self.clusters for backend in (*site.backends, *site.replacement_backends)
        )
        return {backend.name: backend for backend in backends}[name]

    @property
    def etcd_endpoints(self) -> list[str]:
        """host:port of every member."""
        return [f"{member.address}:{member.client_port}" for member in self.etcd_members]


def timeout_factor(round_trip_s: float) -> float:
    """Return the factor by which a round trip lengthens the lab's checks and etcd timeouts."""
    return max(1.0, round_trip_s / _LONGEST_ROUND_TRIP_S)


_SITES = (
    ("eu", 10, Coordinates(50.1, 8.7), 2),
    ("us", 11, Coordinates(39.0, -77.5), 1),
    ("ap", 12, Coordinates(1.35, 103.8), 1),
)


def make_topology(pick_port: PickPort, *, site_count: int = 3, has_tie_breaker: bool = False) -> Topology:
    """Return the layout of two or three sites. `pick_port` returns a free port on an address."""
    cluster_sites = _SITES[:site_count]
    etcd_sites = _SITES if has_tie_breaker else cluster_sites
    last_site = cluster_sites[-1][0]

    def listen_address(subnet_octet: int, host_octet: int) -> str:
        address = f"127.0.{subnet_octet}.{host_octet}"
        return f"{address}:{pick_port(address)}"

    def node(
        name: str, site: str, host_octet: int, *, serves_xds: bool = False, serves_dns: bool = False
    ) -> ManagerLayout:
        subnet_octet = {row[0]: row[1] for row in _SITES}[site]
        return ManagerLayout(
            name=name,
            site=site,
            api_address=listen_address(subnet_octet, host_octet),
            health_address=listen_address(subnet_octet, host_octet),
            dashboard_address=listen_address(subnet_octet, host_octet),
            xds_address=listen_address(subnet_octet, host_octet) if serves_xds else "",
            dns_address=listen_address(subnet_octet, host_octet) if serves_dns else "",
        )

    return Topology(
        clusters=tuple(
            _cluster(name, net, coordinates, gateway_count, pick_port)
            for name, net, coordinates, gateway_count in cluster_sites
        ),
        etcd_members=tuple(
            EtcdMemberLayout(
                name=f"etcd-{number}",
                site=name,
                address=f"127.0.{net}.7",
                client_port=pick_port(f"127.0.{net}.7"),
                peer_port=pick_port(f"127.0.{net}.7"),
            )
            for number, (name, net, _, _) in enumerate(etcd_sites, start=1)
        ),
        managers=(node("manager-1", "eu", 5, serves_xds=True), node("manager-2", "us", 5, serves_xds=True)),
        dns_nodes=(node("dns-1", "eu", 6, serves_dns=True), node("dns-2", last_site, 6, serves_dns=True)),
        witnesses=(node("witness-ap", "ap", 6),) if has_tie_breaker else (),
    )


def with_sidecars(topology: Topology, pick_port: PickPort) -> Topology:
    """Add sidecars for the callers `orders` and `catalog` in eu, and for the service `payments` in us."""

    def sidecar(workload: str, address: str) -> SidecarLayout:
        return SidecarLayout(
            workload=workload,
            address=address,
            outbound_port=pick_port(address),
            admin_port=pick_port(address),
        )

    def extend(cluster: ClusterLayout, *sidecars: SidecarLayout) -> ClusterLayout:
        agent = cluster.agent_xds_address.rpartition(":")[0]
        return replace(cluster, sidecars=sidecars, sidecar_xds_address=f"{agent}:{pick_port(agent)}")

    eu, us, *others = topology.clusters
    payments = sidecar("payments", f"127.0.{us.subnet_octet}.51")
    payments = replace(
        payments, inbound_port=pick_port(payments.address), application_port=pick_port("127.0.0.1")
    )
    eu = extend(
        eu,
        sidecar("orders", f"127.0.{eu.subnet_octet}.51"),
        sidecar("catalog", f"127.0.{eu.subnet_octet}.52"),
    )
    return replace(topology, clusters=(eu, extend(us, payments), *others))


def _cluster(
    name: str, subnet_octet: int, coordinates: Coordinates, gateway_count: int, pick_port: PickPort
) -> ClusterLayout:
    base = f"127.0.{subnet_octet}"

    def gateway(gateway_number: int) -> GatewayLayout:
        address = f"{base}.{gateway_number}"
        return GatewayLayout(
            name=f"{name}-gw-{gateway_number}",
            address=address,
            zone="ab"[gateway_number - 1],
            egress_port=pick_port(address),
            ingress_port=pick_port(address),
            public_port=pick_port(address),
            admin_port=pick_port(address),
        )

    def backend(zone: str, first_host_octet: int, name_suffix: str = "") -> BackendLayout:
        addresses = (f"{base}.{first_host_octet}", f"{base}.{first_host_octet + 1}")
        return BackendLayout(
            name=f"{name}-{zone}{name_suffix}", zone=zone, addresses=addresses, port=pick_port(addresses[0])
        )

    return ClusterLayout(
        name=name,
        subnet_octet=subnet_octet,
        coordinates=coordinates,
        gateways=tuple(gateway(number) for number in range(1, gateway_count + 1)),
        backends=(backend("a", 11), backend("b", 21)),
        replacement_backends=(backend("a", 31, "-next"), backend("b", 41, "-next")),
        agent_xds_address=f"{base}.8:{pick_port(f'{base}.8')}",
        agent_api_address=f"{base}.8:{pick_port(f'{base}.8')}",
        client_address=f"{base}.100",
    )
