# SPDX-License-Identifier: Apache-2.0
"""Resources and reports of a small fleet that serves shop/web with two gateways in each cluster."""

from gtm.model.document import (
    Cluster,
    ClusterSpec,
    GlobalService,
    GlobalServiceSpec,
    Routing,
    ServicePortPart,
)
from gtm.model.document_base import LocalityPart, Metadata
from gtm.model.ids import ServiceKey
from gtm.model.locality import Locality
from gtm.model.plan import Source, SourceKind
from gtm.model.report import ClusterProfile, Gateway, GatewayPorts, LocalityHealth, Served, ServiceReport

WEB = ServiceKey("shop", "web")
CLIENTS = Source(SourceKind.CLIENTS, "default")


def report(cluster: str, total: int = 4, healthy: int = 4) -> ServiceReport:
    """Return a report whose gateways serve both listeners."""
    return ServiceReport(
        localities=(LocalityHealth(locality=Locality("r", "a"), total=total, healthy=healthy),),
        served=Served(ingress=gateways(cluster), public=gateways(cluster)),
    )


def gateways(cluster: str) -> tuple[str, ...]:
    return (f"{cluster}-gw-1", f"{cluster}-gw-2")


def profile(cluster: str) -> ClusterProfile:
    return ClusterProfile(
        gateways=tuple(
            Gateway(name=name, addresses=("127.0.0.1",), ports=GatewayPorts(ingress=15443, public=8443))
            for name in gateways(cluster)
        )
    )


def service(routing: Routing) -> GlobalService:
    return GlobalService(
        metadata=Metadata(name="web", namespace="shop"),
        spec=GlobalServiceSpec(
            hosts=("web.example.com",), ports=(ServicePortPart(name="http", port=80),), routing=routing
        ),
    )


def cluster_document(name: str, region: str, state: str = "active") -> Cluster:
    return Cluster(
        metadata=Metadata(name=name),
        spec=ClusterSpec(locality=LocalityPart(region=region), trust_domain=f"{name}.test", state=state),
    )
