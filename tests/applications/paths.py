# SPDX-License-Identifier: Apache-2.0
"""The services, and the paths on which clients reach them. All addresses are in private network namespaces.

The programs run twice: on the node, and in an injected pod. The node's programs are the endpoints of the
namespaces `local` (cluster eu) and `remote` (cluster us). The pod's are those of `injected` (cluster eu).
"""

from dataclasses import dataclass

NODE, SERVER_POD, CLIENT_POD = "10.1.0.1", "192.168.1.2", "192.168.2.2"
GATEWAYS = {"eu": "10.2.0.1", "us": "10.2.0.2"}
PARTNER_GATEWAY = "127.0.61.1"
EGRESS_PORT, PUBLIC_PORT, INGRESS_PORT = 8080, 8443, 15443
NAMESPACES = {"local": "eu", "remote": "us", "injected": "eu"}
PORTS = {
    "nginx": 8001,
    "django": 8002,
    "node": 8003,
    "polls": 8004,
    "idle": 8005,
    "git": 8006,
    "grpc": 8007,
    "echo": 8008,
    "guarded": 8009,
    "postgres": 5432,
    "redis": 6379,
}
"""`guarded` is the echo server with an AuthorizationPolicy. Node.js serves `polls`, `idle` and `git`."""
TCP_SERVICES = ("postgres", "redis")
HTTP_SERVICES = tuple(service for service in PORTS if service not in TCP_SERVICES)


def cluster_ip(service):
    return f"10.96.0.{list(PORTS).index(service) + 1}"


def gateway_port(namespace, service):
    return PORTS[service] + 20_000 + list(NAMESPACES).index(namespace)


@dataclass(frozen=True)
class Path:
    name: str
    namespace: str
    domain: str
    gateway: str = ""
    carries_tcp: bool = True

    @property
    def is_public(self):
        return self.name == "public"

    @property
    def is_partner(self):
        return self.gateway == PARTNER_GATEWAY

    @property
    def server(self):
        return SERVER_POD if self.namespace == "injected" else NODE

    def host(self, service):
        return f"{service}.{self.namespace}.{self.domain}"

    def address(self, service):
        if not self.gateway:
            return cluster_ip(service) if self.namespace == "injected" else NODE, PORTS[service]
        if service in TCP_SERVICES:
            return self.gateway, gateway_port(self.namespace, service)
        return self.gateway, PUBLIC_PORT if self.is_public else EGRESS_PORT

    def authority(self, service):
        return f"{self.host(service)}:{self.address(service)[1]}"

    def url(self, service, target):
        return f"{'https' if self.is_public else 'http'}://{self.authority(service)}{target}"

    def resolve(self, service):
        """Return the entry that makes libcurl connect to the service without DNS."""
        return f"{self.authority(service)}:{self.address(service)[0]}"


PATHS = {
    path.name: path
    for path in (
        Path("direct", "local", "test"),
        Path("gateway", "local", "global", GATEWAYS["eu"]),
        Path("across-clusters", "remote", "global", GATEWAYS["eu"]),
        Path("public", "local", "shop.example.com", GATEWAYS["eu"], carries_tcp=False),
        Path("sidecars", "injected", "svc.cluster.local"),
        Path("partner", "local", "acme.global", PARTNER_GATEWAY, carries_tcp=False),
        Path("partner-failover", "remote", "acme.global", PARTNER_GATEWAY, carries_tcp=False),
    )
}
