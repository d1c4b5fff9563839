# SPDX-License-Identifier: Apache-2.0
"""Finds the Clusters outside Kubernetes whose callers are outside the private ranges.

The resources do not show where a cluster runs or who calls it, so this finder also takes agents' reports.
"""

from collections.abc import Iterable, Iterator, Mapping

from gtm.model.document import Cluster
from gtm.model.ids import ClusterName
from gtm.model.private_ranges import PRIVATE_RANGES_ANNOTATION
from gtm.model.report import GatewayStatus
from gtm.policy.closed_access.record import ClosedAccess
from gtm.policy.translate.document_set import DocumentSet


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
