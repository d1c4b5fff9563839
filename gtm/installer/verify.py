# SPDX-License-Identifier: Apache-2.0
"""Proves that an installed fleet works, with a request between each pair of clusters and DNS queries.

The probes run in the agents' pods, because the operator's machine may not reach internal load balancers.
"""

import json
import secrets
from collections.abc import Collection, Mapping, Sequence
from dataclasses import asdict, dataclass
from importlib.resources import files

from gtm.api.client import ApiClient
from gtm.dns.tools.client import QueryFailed, build_query, parse_reply
from gtm.federation.bundle import parse_bundle
from gtm.identity.spiffe_id import gateway_id, gateway_server_name
from gtm.installer.addresses import FleetAddresses, host_port
from gtm.installer.cluster import ClusterClient, Progress, in_parallel
from gtm.installer.delegation import describe_delegation
from gtm.installer.fleet_file import FleetCluster, FleetFile
from gtm.installer.polling import wait_until_clear
from gtm.installer.releases import AGENT
from gtm.installer.values import agent_values
from gtm.model.errors import GtmError
from gtm.model.ids import PemText
from gtm.monitor.witness.http_probe import READY_PATH

HexDnsMessage = str
"""A DNS message in wire format, as hexadecimal text."""


@dataclass(frozen=True, slots=True, kw_only=True)
class GatewayProbe:
    """A request to a cluster's east-west listener, with the identity of the calling cluster's gateways."""

    cluster: str
    """The cluster that receives the request."""
    host: str
    port: int
    server_name: str
    spiffe_id: str
    """The SPIFFE ID that the receiving gateway must present."""
    trust_bundle: PemText
    """The receiving cluster's root certificates, as PEM text."""
    path: str = READY_PATH
    identity_dir: str = "/identity/gateway"

    def __str__(self) -> str:
        return f"gateway of {self.cluster} ({host_port(self.host, self.port)})"

    def find_error(self, http_status: str) -> str:
        return "" if http_status == "200" else f"HTTP {http_status}"


@dataclass(frozen=True, slots=True, kw_only=True)
class DnsProbe:
    """A query for the zone's SOA record."""

    cluster: str
    """The cluster whose name server receives the query."""
    host: str
    """The name server's IP address or host name."""
    query: HexDnsMessage
    """The DNS message, in hexadecimal."""
    port: int = 53

    def __str__(self) -> str:
        return f"name server of {self.cluster} ({host_port(self.host, self.port)})"

    def find_error(self, response_hex: str) -> str:
        try:
            reply = parse_reply(bytes.fromhex(response_hex))
        except QueryFailed as error:
            return str(error)
        if "aa" in reply.flags and any(record.type == "SOA" for record in reply.answer):
            return ""
        return f"no authoritative answer ({reply.rcode})"


ConnectivityProbe = GatewayProbe | DnsProbe


async def verify_fleet(
    fleet: FleetFile,
    clusters: Sequence[ClusterClient],
    addresses: FleetAddresses,
    api: ApiClient,
    progress: Progress,
    timeout_s: float,
    down_clusters: Collection[str] = (),
) -> None:
    """Repeat each probe until it passes, then report the NS records. Raises InstallError after a timeout."""
    specs = [spec for spec in fleet.clusters if spec.name not in down_clusters]
    bundles: dict[str, str] = {}

    async def read_bundles() -> str:
        for spec in specs:
            if _ingress_port(fleet, spec) and spec.name not in bundles:
                domain = fleet.trust_domain(spec.name)
                try:
                    response = await api.get(f"bundles/{domain}")
                except GtmError as error:
                    return f"cannot read the trust bundle of cluster {spec.name}: {error}"
                bundles[spec.name] = parse_bundle(response["bundle"], domain).pem().decode()
        return ""

    await wait_until_clear(read_bundles, timeout_s, progress, "See `gtm status`, and run the command again.")
    for spec in specs:
        if spec.name not in bundles:
            progress(f"  {spec.name}: no east-west listener to test")
    if len(specs) == 1 < len(fleet.clusters):
        progress(f"  {specs[0].name}: its load balancers were not tested, because no other cluster is up")
    probes = plan_probes(fleet, addresses, bundles, down_clusters)
    await in_parallel(
        (cluster for cluster in clusters if cluster.name in probes),
        lambda cluster: run_probes(cluster, probes[cluster.name], progress, timeout_s),
    )
    for line in describe_delegation(fleet, addresses):
        progress(line)


def plan_probes(
    fleet: FleetFile,
    addresses: FleetAddresses,
    bundle_pem_by_cluster: Mapping[str, str],
    down_clusters: Collection[str] = (),
) -> dict[str, list[ConnectivityProbe]]:
    """Return the probes by sending cluster. `bundle_pem_by_cluster` has the roots of each east-west listener.

    Only a single cluster probes itself, because some load balancers drop connections from their own nodes.
    """
    gateways = [
        GatewayProbe(
            cluster=spec.name,
            host=agent_values(fleet, spec, addresses)["gateway"]["address"] or addresses[spec.name].gateway,
            port=_ingress_port(fleet, spec),
            server_name=gateway_server_name(spec.name),
            spiffe_id=str(gateway_id(fleet.trust_domain(spec.name), spec.name)),
            trust_bundle=bundle_pem_by_cluster[spec.name],
        )
        for spec in fleet.clusters
        if spec.name in bundle_pem_by_cluster
    ]
    query = build_query(fleet.zone_origin, "SOA", message_id=secrets.randbelow(65536)).hex()
    specs = [spec for spec in fleet.clusters if spec.name not in down_clusters]
    if len(specs) == 1 < len(fleet.clusters):
        return {}
    probes: dict[str, list[ConnectivityProbe]] = {spec.name: [] for spec in specs}
    for index, spec in enumerate(specs):
        if AGENT.with_defaults(agent_values(fleet, spec, {}))["gateway"]["enabled"]:
            probes[spec.name] += [
                probe for probe in gateways if probe.cluster != spec.name or len(probes) == 1
            ]
        neighbor = specs[index - 1].name
        if host := addresses[neighbor].dns:
            probes[spec.name].append(DnsProbe(cluster=neighbor, host=host, query=query))
    return probes


async def run_probes(
    cluster: ClusterClient, probes: Sequence[ConnectivityProbe], progress: Progress, timeout_s: float
) -> None:
    """Send probes from a cluster until each has passed once. Raises InstallError with the last failures."""
    script = files(__package__).joinpath("pod_probe.py").read_text(encoding="utf-8")
    command = ("exec", f"{AGENT.name}-agent-0", "--container=agent", "--stdin", "--", "python", "-c", script)
    pending = list(probes)

    async def find_obstacle() -> str:
        output = await cluster.kubectl(
            *command, stdin=json.dumps([asdict(probe) for probe in pending]) + "\n"
        )
        try:
            results = list(zip(pending, json.loads(output), strict=True))
        except ValueError:
            return f"cluster {cluster.name}: kubectl exec returned incomplete output"
        failures = []
        for probe, result in results:
            if error := result.get("error") or probe.find_error(result["response"]):
                failures.append(f"{cluster.name} -> {probe}: {error}")
            else:
                progress(f"  {cluster.name} -> {probe}: ok")
                pending.remove(probe)
        return "; ".join(failures)

    if pending:
        fix = "The fleet is installed. Check `gtm doctor` and the firewalls, and run the command again."
        await wait_until_clear(find_obstacle, timeout_s, progress, fix)


def _ingress_port(fleet: FleetFile, spec: FleetCluster) -> int:
    gateway = AGENT.with_defaults(agent_values(fleet, spec, {}))["gateway"]
    return int(gateway["ports"]["ingress"]) if gateway["enabled"] else 0
