# SPDX-License-Identifier: Apache-2.0
"""One team's namespace in a fleet without gateways: its pods, Ingresses, routes and load balancers.

These classes do the work of the kubelet and of the ingress controller, which do not run.
"""

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager
from functools import partial
from ipaddress import IPv4Address
from typing import Self

from gtm.model.document_base import API_VERSION
from tests.integration.kubernetes.gateway_api import GROUP
from tests.support.own_ingress_fleet import ZONE, Fleet, eventually, resource
from tests.support.own_ingress_load_balancer import HTTP, HTTPS, LoadBalancer

EXPORT = {"gtm.internal/export": "true"}
AT_ONCE = {"step": "100%", "every": "1s"}
EU_FIRST = {"strategy": "failover", "order": ["eu", "us", "ap"], "ramp": AT_ONCE}
ENOUGH_CHECKS = 12
"""Four rounds of the three witnesses that check a cluster."""
_APIS = {
    "ingresses": "/apis/networking.k8s.io/v1",
    "endpointslices": "/apis/discovery.k8s.io/v1",
    "gateways": f"/apis/{GROUP}/v1",
    "httproutes": f"/apis/{GROUP}/v1",
    "globalservices": f"/apis/{API_VERSION}",
}


class Site:
    """A namespace in one cluster, behind one load balancer."""

    def __init__(self, fleet: Fleet, namespace: str, balancer: LoadBalancer) -> None:
        self.balancer = balancer
        self.cluster = fleet.clusters[balancer.cluster]
        self._fleet = fleet
        self._namespace = namespace
        self._ready_by_pod: dict[str, dict[str, bool]] = {}
        self._exported: list[str] = []

    def path(self, plural: str, *rest: str) -> str:
        return "/".join((_APIS.get(plural, "/api/v1"), "namespaces", self._namespace, plural, *rest))

    async def backend(self, name: str = "web", pods: int = 2) -> None:
        """Create a Service with ready pods."""
        self._ready_by_pod[name] = {}
        spec = {"selector": {"app": name}, "ports": [{"name": "http", "port": 80}]}
        await self.cluster.post(self.path("services"), {"metadata": {"name": name}, "spec": spec})
        await self.start_pods(pods, backend=name)

    async def start_pods(self, count: int, *, ready: bool = True, backend: str = "web") -> list[str]:
        names = []
        for number in (self._fleet.next_number() for _ in range(count)):
            names.append(f"{backend}-{number}")
            metadata = {"name": names[-1], "labels": {"app": backend}}
            spec = {"nodeName": "node-a", "containers": [{"name": "main", "image": "none"}]}
            await self.cluster.post(self.path("pods"), {"metadata": metadata, "spec": spec})
            address = str(IPv4Address("10.244.0.0") + number)
            await self._set_status(backend, names[-1], ready, podIP=address, podIPs=[{"ip": address}])
        await self._until_in_slices(backend)
        return names

    def pods(self, backend: str = "web") -> list[str]:
        return list(self._ready_by_pod[backend])

    async def fail_pods(self, pods: Sequence[str], backend: str = "web") -> None:
        for pod in pods:
            await self._set_status(backend, pod, False)
        await self._until_in_slices(backend)

    async def terminate_pod(self, pod: str) -> None:
        """Begin a graceful deletion, which never ends without a kubelet."""
        await self.cluster.delete(self.path("pods", pod))
        self._ready_by_pod["web"][pod] = False
        await self._until_in_slices("web")

    async def scale_to_zero(self, backend: str = "web") -> None:
        for pod in self.pods(backend):
            await self.cluster.delete(self.path("pods", f"{pod}?gracePeriodSeconds=0"))
        self._ready_by_pod[backend].clear()
        await self._until_in_slices(backend)

    async def ingress(self, name: str, backends: Mapping[str, str], *, tls: bool = False) -> None:
        """Export an Ingress. `backends` maps `host` or `host/path` to a Service."""
        spec = self._ingress_spec(backends)
        if tls:
            spec["tls"] = [{"hosts": [rule["host"] for rule in spec["rules"]], "secretName": "tls"}]
        await self._create("ingresses", {"metadata": {"name": name, "labels": EXPORT}, "spec": spec})
        await self.publish(self.balancer, name=name)

    async def change_ingress(self, name: str, backends: Mapping[str, str]) -> None:
        await self.cluster.patch(self.path("ingresses", name), {"spec": self._ingress_spec(backends)})

    async def publish(self, *balancers: LoadBalancer, name: str = "web") -> None:
        """Write the status of an Ingress."""
        status = {"loadBalancer": {"ingress": [{"ip": balancer.address} for balancer in balancers]}}
        await self.cluster.patch(self.path("ingresses", name, "status"), {"status": status})

    async def gateway(self, name: str, balancer: LoadBalancer, export: str | None) -> None:
        labels = dict.fromkeys(EXPORT, export) if export else {}
        spec = {"gatewayClassName": "other", "listeners": [{"name": "http", "port": 80, "protocol": "HTTP"}]}
        kind = {"apiVersion": f"{GROUP}/v1", "kind": "Gateway"}
        await self._create("gateways", kind | {"metadata": {"name": name, "labels": labels}, "spec": spec})
        status = {"addresses": [{"type": "IPAddress", "value": balancer.address}]}
        await self.cluster.patch(self.path("gateways", name, "status"), {"status": status})

    async def route(self, name: str, host: str, parents: Sequence[str], rule: dict, labels: dict) -> None:
        """Create an HTTPRoute that the controller of its Gateways accepts."""
        references = [{"name": parent} for parent in parents]
        spec = {"parentRefs": references, "hostnames": [host], "rules": [rule]}
        kind = {"apiVersion": f"{GROUP}/v1", "kind": "HTTPRoute"}
        await self._create("httproutes", kind | {"metadata": {"name": name, "labels": labels}, "spec": spec})
        true = {"status": "True", "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z"}
        conditions = [true | {"type": each, "reason": each} for each in ("Accepted", "ResolvedRefs")]
        entry = {"controllerName": "example.com/other", "conditions": conditions}
        status = {"parents": [entry | {"parentRef": reference} for reference in references]}
        await self.cluster.patch(self.path("httproutes", name, "status"), {"status": status})

    async def until_event(self, name: str, *words: str) -> None:
        """Wait for a Warning Event with all of these words on the Ingress."""

        async def messages() -> list[str]:
            selector = f"type=Warning,involvedObject.kind=Ingress,involvedObject.name={name}"
            events = await self.cluster.api.get(f"{self.path('events')}?fieldSelector={selector}", dict)
            return [event["message"] for event in events["items"]]

        await eventually(
            messages,
            lambda found: any(all(word in message for word in words) for message in found),
            f"an Event with {words} on {self._namespace}/{name}",
        )

    async def unexport(self) -> None:
        while self._exported:
            await self.cluster.api.delete(self._exported.pop())

    async def _create(self, plural: str, manifest: dict) -> None:
        await self.cluster.post(self.path(plural), manifest)
        self._exported.append(self.path(plural, manifest["metadata"]["name"]))

    def _ingress_spec(self, backends: Mapping[str, str]) -> dict:
        paths_by_host: dict[str, list[dict]] = {}
        for place, backend in backends.items():
            host, _, path = place.partition("/")
            # The AWS Load Balancer Controller takes this port name for an action in an annotation.
            port = {"name": "use-annotation"} if backend == "action" else {"number": 80}
            service = {"service": {"name": backend, "port": port}}
            paths_by_host.setdefault(host, []).append(
                {"path": f"/{path}", "pathType": "Prefix", "backend": service}
            )
            if not path:
                self.balancer.routes[host] = partial(self._response_status, backend)
        return {"rules": [{"host": host, "http": {"paths": paths}} for host, paths in paths_by_host.items()]}

    def _response_status(self, backend: str) -> int:
        """A backend that has no pods of its own, such as an ExternalName, always responds."""
        return 200 if backend not in self._ready_by_pod or any(self._ready_by_pod[backend].values()) else 503

    async def _set_status(self, backend: str, pod: str, ready: bool, **status: object) -> None:
        self._ready_by_pod[backend][pod] = ready
        status |= {"phase": "Running", "conditions": [{"type": "Ready", "status": str(ready)}]}
        await self.cluster.patch(self.path("pods", pod, "status"), {"status": status})

    async def _until_in_slices(self, backend: str) -> None:
        async def readiness() -> dict[str, bool]:
            selector = f"kubernetes.io/service-name={backend}"
            slices, _ = await self.cluster.api.list(
                self.path("endpointslices"), dict, label_selector=selector
            )
            endpoints = [endpoint for each in slices for endpoint in each.get("endpoints") or ()]
            return {endpoint["targetRef"]["name"]: endpoint["conditions"]["ready"] for endpoint in endpoints}

        expected = self._ready_by_pod[backend]
        await eventually(readiness, lambda found: found == expected, f"the endpoints {expected}")


class App:
    """A new namespace with a host of its own. On exit, it exports nothing, so that its checks end."""

    def __init__(self, fleet: Fleet, name: str = "app", zone: str = ZONE) -> None:
        self.fleet = fleet
        self.namespace = f"{name}-{fleet.next_number()}"
        self.host = f"{self.namespace}.{zone}"
        self._zone = zone
        self._sites: dict[str, Site] = {}

    async def __aenter__(self) -> Self:
        return await self.create()

    async def create(self) -> Self:
        """Create the namespace in all clusters."""
        for cluster in self.fleet.clusters.values():
            await cluster.post("/api/v1/namespaces", {"metadata": {"name": self.namespace}})
        return self

    async def __aexit__(self, *_: object) -> None:
        for site in self._sites.values():
            await site.unexport()

    async def site(self, place: str | LoadBalancer, ports: Sequence[int] = (HTTP,), pods: int = 2) -> Site:
        """Run the backend `web` in a cluster behind a new load balancer, or behind an existing one."""
        balancer = await self.fleet.load_balancer(place, ports) if isinstance(place, str) else place
        site = self._sites[balancer.cluster] = Site(self.fleet, self.namespace, balancer)
        await site.backend(pods=pods)
        return site

    async def deploy(
        self,
        places: Sequence[str | LoadBalancer] = ("eu", "us"),
        ports: Sequence[int] = (HTTP,),
        *,
        tls: bool = False,
        more: Mapping[str, str] | None = None,
        **spec: object,
    ) -> list[Site]:
        """Export the Ingress `web` in each place, and wait until DNS answers with the first.

        A host in `ZONE` gets a GlobalService. In other zones, the application has only the label.
        """
        if self._zone == ZONE:
            port = {"name": "https", "port": HTTPS} if tls else {"name": "http", "port": HTTP}
            await self.global_service(ports=[port], **spec)
        sites = []
        for place in places:
            sites.append(await self.site(place, ports))
            await sites[-1].ingress("web", {self.host: "web", **(more or {})}, tls=tls)
            if len(sites) == 1:
                await self.until_answered(sites[0])
        return sites

    async def global_service(self, **spec: object) -> None:
        """Create the GlobalService `web` in eu, and wait until `gtm sync` has processed it."""
        defaults = {
            "ports": [{"name": "http", "port": HTTP}],
            "routing": EU_FIRST,
            "dns": {"ttl": {"min": "1s", "max": "1s"}},
        }
        await self.fleet.clusters["eu"].post(
            self._global_services, resource("GlobalService", "web", **defaults | spec)
        )
        await self.until_status(lambda status: status.get("conditions"), "a condition")

    async def until_status(self, is_right, expected: str) -> dict:
        """Wait for the status of the GlobalService, as kubectl shows it."""

        async def status() -> dict:
            manifest = await self.fleet.clusters["eu"].api.get(f"{self._global_services}/web", dict)
            return manifest.get("status", {})

        return await eventually(status, is_right, f"the status of {self.namespace}/web: {expected}")

    async def until_answered(self, *sites: Site, host: str = "") -> None:
        await self.fleet.until_answered(host or self.host, *(site.balancer for site in sites))

    async def until_requested(self, site: Site, host: str = "") -> None:
        """Wait for several more rounds of HTTP checks of a host."""
        host, balancer = host or self.host, site.balancer
        start = len(balancer.requests)

        async def count() -> int:
            return sum(request.host == host for request in balancer.requests[start:])

        await eventually(count, lambda found: found >= ENOUGH_CHECKS, f"requests for {host} at {balancer}")

    @asynccontextmanager
    async def staying_at(self, site: Site, host: str = "") -> AsyncIterator[None]:
        """Assert that DNS answers only with this site, until the fleet has reacted to the block's changes."""
        host = host or self.host
        counts: Counter = Counter()
        ended = asyncio.Event()

        async def query() -> None:
            while not ended.is_set():
                counts.update(await self.fleet.answers(host))
                await asyncio.sleep(0.1)

        querying = asyncio.create_task(query())
        try:
            yield
            await until_processed(self.fleet)
        finally:
            ended.set()
            await querying
        counts.update(await self.fleet.answers(host, 200))
        assert counts.keys() == {site.balancer}, f"expected {host} to stay at {site.balancer}: {counts}"

    @property
    def _global_services(self) -> str:
        return f"{_APIS['globalservices']}/namespaces/{self.namespace}/globalservices"


async def until_checked(balancer: LoadBalancer) -> None:
    """Wait for several rounds of health checks of any kind."""

    async def count() -> int:
        return max(balancer.connections, len(balancer.requests))

    await eventually(count, lambda found: found >= ENOUGH_CHECKS, f"health checks of {balancer}")


async def until_processed(fleet: Fleet) -> None:
    """Wait until DNS reflects all earlier changes in eu and us.

    A new application is deployed and fails over. That passes through the same watches, reports, health
    checks and plans as the earlier changes.
    """
    async with App(fleet, "marker") as marker:
        eu, us = await marker.deploy()
        await until_checked(eu.balancer)
        await eu.balancer.stop()
        await marker.until_answered(us)
