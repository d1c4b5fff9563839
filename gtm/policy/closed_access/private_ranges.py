# SPDX-License-Identifier: Apache-2.0
"""Finds the Clusters outside Kubernetes whose callers may be outside the private ranges.

The resources do not show where a cluster runs or who calls it, so these finders also take agents' reports.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping

from gtm.model.document import Cluster
from gtm.model.ids import ClusterName
from gtm.model.private_ranges import PRIVATE_RANGES_ANNOTATION, is_private
from gtm.model.report import GatewayStatus, ServiceReport
from gtm.policy.closed_access.record import ClosedAccess
from gtm.policy.translate.document_set import DocumentSet


def is_from_kubernetes(report: ServiceReport) -> bool:
    return bool(report.export or report.exposure)


def find_public_clusters(
    resources: DocumentSet, addresses_by_cluster: Mapping[ClusterName, Collection[str]]
) -> Iterator[ClosedAccess]:
    """Report the clusters whose callers probably have public addresses too, until they list ranges.

    The mapping has the gateway addresses of each cluster that has gtm's gateways and reports no Kubernetes
    service. A gateway with only an egress listener reports no address.
    """
    for name, addresses in sorted(addresses_by_cluster.items()):
        cluster = resources.clusters.get(name)
        public = sorted(address for address in addresses if not is_private(address))
        if cluster and not cluster.private_ranges and (public or not addresses):
            evidence = f"its gateways are at {', '.join(public)}" if public else "its addresses are unknown"
            yield _closed_access(
                cluster,
                f"{name} reports no Kubernetes service, and {evidence}; outside Kubernetes, "
                "the egress listener and private TCP ports deny callers with a public address, "
                "except the gateway's own",
            )


def find_denying_clusters(
    resources: DocumentSet, statuses_by_cluster: Mapping[ClusterName, Iterable[GatewayStatus]]
) -> Iterator[ClosedAccess]:
    """Report the clusters whose gateways keep closing connections, until they list ranges.

    Scanners never stop, so once a Cluster lists its callers, the others count as strangers. The further ports
    of a public service have the cause `private-port` instead.
    """
    of_public_services = {
        port.dedicated_gateway_port
        for each in resources.proxied
        if each.spec.hosts
        for port in each.spec.ports
    }
    for name, statuses in sorted(statuses_by_cluster.items()):
        denied = {port for status in statuses if status.connected for port in status.denied_ports}
        cluster, ports = resources.clusters.get(name), sorted(denied - of_public_services)
        if ports and cluster and not cluster.private_ranges:
            yield _closed_access(
                cluster,
                f"the gateways of {name} keep closing connections to port {', '.join(map(str, ports))}, "
                "because the callers are outside the private ranges",
            )


def _closed_access(cluster: Cluster, message: str) -> ClosedAccess:
    return ClosedAccess(
        cause="private-ranges",
        resource=cluster,
        field_path="metadata.annotations",
        message=message,
        fix=f"list your own callers' ranges in the annotation {PRIVATE_RANGES_ANNOTATION}",
        services=(),
        clusters=(cluster.metadata.name,),
    )
