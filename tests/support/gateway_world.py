# SPDX-License-Identifier: Apache-2.0
"""Small fleet states and plans for gateway tests: each cluster's exports and routes."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

from msgspec import UNSET

from gtm.federation.record import StoredBundle, render_stored_bundle
from gtm.identity.trust_bundle import Bundle, render_bundle
from gtm.model.document import Cluster, Document, GlobalService
from gtm.model.ids import Position, ServiceKey
from gtm.model.locality import Locality
from gtm.model.override import Action, Override
from gtm.model.persistent_map import Map
from gtm.model.plan import (
    ClusterVerdict,
    Exclusion,
    Fallback,
    Liveness,
    Route,
    RoutingPlan,
    ServiceCluster,
    ServicePlan,
    Source,
    SourceKind,
    Target,
)
from gtm.model.reason import Because, Reason
from gtm.model.report import Gateway, GatewayPorts, LocalityHealth, ServiceReport
from gtm.model.revocations import Revocations
from gtm.model.single_active import ActiveCluster
from gtm.model.world import World
from gtm.policy.finding import Severity
from gtm.policy.load import load_documents

WEIGHTED = Because(Reason.WEIGHTED)


def cluster_document(name: str, trust_domain: str, region: str = "") -> Cluster:
    """An active cluster."""
    return Cluster.model_validate(
        {
            "metadata": {"name": name},
            "spec": {
                "locality": {"region": region or f"{name}-region"},
                "trustDomain": trust_domain,
                "state": "active",
            },
        }
    )


def service_document(
    key: str,
    hosts: Iterable[str] = (),
    *,
    all_down: str = "failOpen",
    protocol: str = "HTTP",
    per_try: str | None = None,
    request: str | None = "10s",
    port: int = 80,
    spec: Mapping[str, object] | None = None,
) -> GlobalService:
    """Return a service with one port. `spec` holds additional fields."""
    service = ServiceKey.parse(key)
    timeouts = ({"perTry": per_try} if per_try else {}) | ({"request": request} if request else {})
    return GlobalService.model_validate(
        {
            "metadata": {"namespace": service.namespace, "name": service.name},
            "spec": {
                "hosts": list(hosts),
                "ports": [{"name": "main", "port": port, "protocol": protocol}],
                "routing": {"allDown": all_down},
                "timeouts": timeouts,
                **(spec or {}),
            },
        }
    )


def policy_document(text: str) -> Document:
    """Parse one resource, which must be valid."""
    documents, findings = load_documents(text)
    errors = [str(finding) for finding in findings if finding.severity is Severity.ERROR]
    assert not errors, errors
    return documents[0]


def retrying() -> Document:
    """A VirtualService that retries 5xx responses of shop/web."""
    return policy_document(
        "apiVersion: networking.istio.io/v1\nkind: VirtualService\nmetadata: {namespace: shop, name: web}\n"
        "spec: {hosts: [web], http: [{route: [{destination: {host: web}}], "
        "retries: {attempts: 3, retryOn: 5xx}}]}"
    )


def gateway(name: str, *addresses: str, ingress: int = 15443, public: int = 8443) -> Gateway:
    """A gateway that others can reach."""
    return Gateway(name=name, addresses=addresses, ports=GatewayPorts(ingress=ingress, public=public))


def route(
    source: str,
    targets: Mapping[str, int],
    fallbacks: Iterable[str] = (),
    excluded: Mapping[str, Reason] | None = None,
) -> Route:
    """Return a route of a cluster's egress listener."""
    return Route(
        source=Source(SourceKind.CLUSTER, source),
        targets=tuple(
            Target(cluster=cluster, weight=weight, because=WEIGHTED) for cluster, weight in targets.items()
        ),
        fallbacks=tuple(Fallback(cluster=cluster, because=Because(Reason.FALLBACK)) for cluster in fallbacks),
        excluded=tuple(
            Exclusion(cluster=cluster, because=Because(reason))
            for cluster, reason in (excluded or {}).items()
        ),
    )


def drain(cluster: str, *, step: float, service: str = "") -> Override:
    """A drain that began at plan time 0."""
    return Override(
        cluster=cluster,
        action=Action.DRAIN,
        owner="ann",
        reason="test",
        created_at=0.0,
        step=step,
        service=service,
    )


@dataclass(frozen=True, kw_only=True)
class Fleet:
    """Clusters with their trust domains, gateways, services and exports.

    `drained` clusters are fully drained by an override. `policies` holds additional resources, and `partners`
    the bundles of federation partners. `reports` replaces the default report of one healthy endpoint.
    """

    domains: Mapping[str, str]
    bundles: Mapping[str, Bundle] = field(default_factory=dict)
    gateways: Mapping[str, tuple[Gateway, ...]] = field(default_factory=dict)
    services: tuple[GlobalService, ...] = ()
    exports: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    routes: Mapping[str, tuple[Route, ...]] = field(default_factory=dict)
    public_routes: Mapping[str, dict[str, Route]] = field(default_factory=dict)
    policies: tuple[Document, ...] = ()
    reports: Mapping[tuple[str, str], ServiceReport] = field(default_factory=dict)
    partners: Mapping[str, Bundle] = field(default_factory=dict)
    drained: tuple[str, ...] = ()
    revocations: Mapping[str, Revocations] = field(default_factory=dict)
    active: Mapping[str, ActiveCluster] = field(default_factory=dict)

    def world(self) -> World:
        """Documents, reports and bundles; a cluster publishes the bundle of its own domain."""
        documents: list[Document] = [cluster_document(name, domain) for name, domain in self.domains.items()]
        documents += [*self.services, *self.policies]
        published = {
            name: self.bundles[domain] for name, domain in self.domains.items() if domain in self.bundles
        }
        other_bundles = {
            domain: bundle for domain, bundle in self.bundles.items() if domain not in self.domains.values()
        }
        trust = {domain: render_bundle(bundle) for domain, bundle in other_bundles.items()}
        trust |= {
            domain: render_stored_bundle(
                StoredBundle(bundle=bundle, source="https://partner/", fetched_at=1.0)
            )
            for domain, bundle in self.partners.items()
        }
        report = ServiceReport(localities=(LocalityHealth(total=1, healthy=1),))
        return World(
            position=Position(1, 7),
            documents=Map({doc.key: doc for doc in documents}),
            services=Map(
                {
                    ServiceKey.parse(key): Map(
                        {name: self.reports.get((key, name), report) for name in clusters}
                    )
                    for key, clusters in self.exports.items()
                }
            ),
            bundles=Map({name: render_bundle(bundle) for name, bundle in published.items()}),
            trust=Map(trust),
            revocations=Map(self.revocations),
            overrides=Map({f"drain-{name}": drain(name, step=1.0) for name in self.drained}),
        )

    def plan(self) -> RoutingPlan:
        """Return a plan with the given routes, in which every gateway is usable."""
        service_clusters = {
            name: ServiceCluster(
                total=1, healthy=1, ingress_gateways=tuple(gateway.name for gateway in gateways)
            )
            for name, gateways in self.gateways.items()
        }
        return RoutingPlan(
            position=Position(1, 7),
            plan_time=0.0,
            services={
                str(doc.service): ServicePlan(
                    hosts=doc.spec.hosts,
                    routes=tuple(
                        sorted(self.routes.get(str(doc.service), ()), key=lambda route: route.source)
                    ),
                    public_routes=self.public_routes.get(str(doc.service), UNSET),
                    clusters=service_clusters,
                    active=self.active.get(str(doc.service), UNSET),
                )
                for doc in self.services
            },
            clusters={
                name: ClusterVerdict(
                    liveness=Liveness.FRESH,
                    active=True,
                    gateways=gateways,
                    ingress_gateways=tuple(gateway.name for gateway in gateways),
                )
                for name, gateways in self.gateways.items()
            },
        )


def zone(name: str, region: str = "r") -> Locality:
    """A zone of a region."""
    return Locality(region, name)
