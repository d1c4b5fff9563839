# SPDX-License-Identifier: Apache-2.0
"""One set of resources for each safe default, with and without its fix, and the callers that each admits.

Only eu has endpoints, so the calls at the gateways of us and ap cross clusters. A default that the previous
release has too gives the same access before and after the upgrade. A new default uses `CLOSES`.
"""

from dataclasses import dataclass, field
from enum import Enum
from pathlib import Path

from tests.integration.gateways.test_security import Issuer

ZONE = "apps.example.com"
SITES, HOME = ("eu", "us", "ap"), ("eu",)
LISTED_RANGE, LISTED, UNLISTED = "127.9.0.0/16", "127.9.0.1", "127.8.0.1"
GATEWAYS_RANGE = "127.0.0.0/16"
PUBLIC, EGRESS = "public", "egress"
_ISSUER = Issuer("https://login.example.com")
_API_VERSIONS = {
    "AuthorizationPolicy": "security.istio.io/v1",
    "RequestAuthentication": "security.istio.io/v1",
    "VirtualService": "networking.istio.io/v1",
    "DestinationRule": "networking.istio.io/v1",
    "ServiceEntry": "networking.istio.io/v1",
    "Gateway": "gateway.networking.k8s.io/v1",
    "HTTPRoute": "gateway.networking.k8s.io/v1",
}


class Access(Enum):
    """Whether a call gets through before the upgrade, and after it."""

    OPEN = (True, True)
    CLOSED = (False, False)
    CLOSES = (True, False)


OPEN, CLOSED, CLOSES = Access


@dataclass(frozen=True, kw_only=True)
class Call:
    """A request, or a TCP connection if `listener` is a port. It gets through if `server` responds."""

    listener: str | int
    sites: tuple[str, ...]
    unfixed: Access
    fixed: Access
    host: str
    path: str = "/"
    source: str = UNLISTED
    token: str = field(default="", repr=False)
    server: str = "web"


@dataclass
class Case:
    """The resources of one namespace."""

    namespace: str
    is_fixed: bool
    server_ports: dict[str, int]
    gateway_port: int
    trust_bundle: Path
    resources: list[dict] = field(default_factory=list)
    exports: list[dict] = field(default_factory=list)
    calls: list[Call] = field(default_factory=list)
    finding: tuple[str, str] | None = None
    """The resource that gtm must name while the fix is missing, and some words of the fix."""
    has_incident: bool = True
    """False if a default route serves the callers of a detached route, so that no gateway denies a call."""

    @property
    def host(self) -> str:
        return f"{self.namespace}.{ZONE}"

    def add(self, kind: str, spec: dict, name="web", namespace="", **annotations: str) -> str:
        """Add a resource, and return its key."""
        metadata = {"namespace": namespace or self.namespace, "name": name}
        metadata["annotations"] = {
            f"gtm.internal/{key.replace('_', '-')}": text for key, text in annotations.items()
        }
        version = _API_VERSIONS.get(kind, "gtm.internal/v1alpha1")
        self.resources.append({"apiVersion": version, "kind": kind, "metadata": metadata, "spec": spec})
        return f"{kind}/{metadata['namespace']}/{name}"

    def export(self, name: str, server: str, namespace="", **fields) -> None:
        endpoint = {"address": "127.0.0.1", "port": self.server_ports[server]}
        service = {"namespace": namespace or self.namespace, "name": name, "port": 80}
        self.exports.append(service | {"endpoints": [endpoint]} | fields)

    def add_web(self, **spec) -> str:
        self.export("web", "web")
        return self.add(
            "GlobalService", {"hosts": [self.host], "ports": [{"name": "http", "port": 80}], **spec}
        )

    def add_private(self, name: str, namespace="") -> None:
        self.export(name, name, namespace)
        self.add("GlobalService", {"ports": [{"name": "http", "port": 80}]}, name, namespace)

    def add_tcp(self, **spec) -> None:
        self.export("web", "tcp", protocol="TCP")
        port = {"name": "tcp", "port": 80, "protocol": "TCP", "gatewayPort": self.gateway_port}
        self.add("GlobalService", {"ports": [port], **spec})

    def allow(self, source: dict, *gateways: str, **annotations: str) -> str:
        """Admit one source. The fix also admits these clusters' gateways."""
        sources = [source]
        if gateways and self.is_fixed:
            sources.append(
                {"principals": [f"{site}.lab.gtm.internal/gtm/gateway/{site}" for site in gateways]}
            )
        rules = [{"from": [{"source": each}]} for each in sources]
        return self.add("AuthorizationPolicy", {"rules": rules}, **annotations)

    def expect(self, listener, sites, unfixed: Access, fixed: Access, *, port=0, **fields) -> None:
        host = self.host if listener == PUBLIC else f"web.{self.namespace}.global"
        fields = {"host": f"{host}:{port}" if port else host} | fields
        if isinstance(listener, int):
            fields["server"] = "tcp"
        self.calls.append(Call(listener=listener, sites=sites, unfixed=unfixed, fixed=fixed, **fields))


def further_port(case: Case) -> None:
    numbers = {"rpc": 9090, "admin": 9091}
    further = [{"name": name, "port": number} for name, number in numbers.items()]
    case.export("web", "web", further=further)
    case.exports[-1]["endpoints"][0]["further"] = {name: case.server_ports[name] for name in numbers}
    spec = {"hosts": [case.host], "ports": [{"name": "http", "port": 80}, *further]}
    fix = {"public_ports": "9090"} if case.is_fixed else {}
    case.finding = case.add("GlobalService", spec, **fix), "gtm.internal/public-ports"
    case.expect(PUBLIC, SITES, OPEN, OPEN)
    case.expect(PUBLIC, SITES, CLOSED, OPEN, port=9090, server="rpc")
    case.expect(PUBLIC, SITES, CLOSED, CLOSED, port=9091, server="admin")
    case.expect(EGRESS, SITES, OPEN, OPEN, port=9091, server="admin")


def private_route(case: Case, web_path: str = "/web") -> None:
    case.add_web()
    case.add_private("cart")
    rules = [
        {"match": [{"uri": {"prefix": "/cart"}}], "route": [{"destination": {"host": "cart"}}]},
        {"match": [{"uri": {"prefix": web_path}}], "route": [{"destination": {"host": "web"}}]},
    ]
    fix = {"gateways": ["mesh", "public"]} if case.is_fixed else {}
    case.finding = (
        case.add("VirtualService", {"hosts": ["web"], "http": rules, **fix}),
        "list `mesh` and a Gateway",
    )
    case.expect(PUBLIC, SITES, OPEN, OPEN, path=web_path)
    case.expect(PUBLIC, SITES, CLOSED, OPEN, path="/cart", server="cart")
    case.expect(EGRESS, SITES, OPEN, OPEN, path="/cart", server="cart")
    case.expect(PUBLIC, SITES, CLOSED, CLOSED, host=f"cart.{case.namespace}.global", server="cart")


def route_and_default(case: Case) -> None:
    private_route(case, "/")


def path_rule(case: Case) -> None:
    """A path rule needs no fix."""
    case.add_web()
    rules = [{"to": [{"operation": {"paths": ["/admin*"]}}]}]
    case.add("AuthorizationPolicy", {"action": "DENY", "rules": rules})
    for listener in (PUBLIC, EGRESS):
        case.expect(listener, SITES, OPEN, OPEN, path="/api/a%2Fb")
        case.expect(listener, SITES, CLOSED, CLOSED, path="/admin")
        case.expect(listener, SITES, CLOSED, CLOSED, path="//admin")


def workloads(case: Case) -> None:
    case.add_web()
    case.finding = case.allow({"namespaces": ["billing"]}, "eu", "us"), "/gtm/gateway/"
    case.expect(EGRESS, HOME, CLOSED, OPEN)
    case.expect(EGRESS, ("us",), CLOSED, OPEN)
    case.expect(EGRESS, ("ap",), CLOSED, CLOSED)
    case.expect(PUBLIC, SITES, CLOSED, CLOSED)


def _expect_listed_only(case: Case, listener: str | int, *, is_public: bool) -> None:
    """A rule for the gateways admits all local callers, but no external client."""
    case.expect(listener, SITES, OPEN, OPEN, source=LISTED)
    if is_public:
        case.expect(listener, SITES, CLOSED, CLOSED)
    else:
        case.expect(listener, SITES, CLOSED, OPEN)


def ip_blocks(case: Case) -> None:
    case.add_web()
    case.finding = case.allow({"ipBlocks": [LISTED_RANGE]}, *SITES), "/gtm/gateway/"
    _expect_listed_only(case, PUBLIC, is_public=True)
    _expect_listed_only(case, EGRESS, is_public=False)


def gateway_range(case: Case) -> None:
    case.add_web()
    if case.is_fixed:
        case.allow({"ipBlocks": [GATEWAYS_RANGE, LISTED_RANGE]}, accept_closed="caller-address")
    else:
        case.finding = case.allow({"ipBlocks": [GATEWAYS_RANGE]}), "list the callers' ranges"
    case.expect(EGRESS, SITES, CLOSED, OPEN, source=LISTED)
    case.expect(EGRESS, SITES, CLOSED, CLOSED)
    case.expect(PUBLIC, SITES, CLOSED, OPEN, source=LISTED)
    case.expect(PUBLIC, SITES, CLOSED, CLOSED)


def public_tcp(case: Case) -> None:
    case.add_tcp(hosts=[case.host])
    case.allow({"ipBlocks": [LISTED_RANGE]}, *SITES)
    _expect_listed_only(case, case.gateway_port, is_public=True)


def private_tcp(case: Case) -> None:
    case.add_tcp()
    case.finding = case.allow({"ipBlocks": [LISTED_RANGE]}, *SITES), "/gtm/gateway/"
    _expect_listed_only(case, case.gateway_port, is_public=False)


def external_tls(case: Case) -> None:
    """The previous release rejects a rule whose TLS gateways cannot originate, so both cases are valid."""
    host = f"{case.namespace}.example.org"
    entry = {
        "hosts": [host],
        "ports": [{"number": 80, "name": "http", "protocol": "HTTP", "targetPort": case.server_ports["tls"]}],
        "resolution": "STATIC",
        "endpoints": [{"address": "127.0.0.1"}],
    }
    case.add("ServiceEntry", entry)
    tls = {"mode": "SIMPLE", "sni": "web.shop.example.com", "caCertificates": str(case.trust_bundle)}
    case.add("DestinationRule", {"host": host, "trafficPolicy": {"tls": tls}})
    case.expect(EGRESS, SITES, OPEN, OPEN, host=host, server="tls")


def _require_token(case: Case, unfixed: dict, **annotations: str) -> None:
    case.add_web()
    rule = {"issuer": _ISSUER.name, "jwks": _ISSUER.keys}
    if case.is_fixed:
        case.add("RequestAuthentication", {"jwtRules": [rule | {"forwardOriginalToken": True}]})
    else:
        case.add("RequestAuthentication", {"jwtRules": [rule | unfixed]}, **annotations)
    case.allow({"requestPrincipals": ["*"]})
    case.expect(PUBLIC, SITES, OPEN, OPEN, token=_ISSUER.token())
    case.expect(PUBLIC, SITES, CLOSED, CLOSED)


def forwarded_token(case: Case) -> None:
    _require_token(case, {})
    case.expect(EGRESS, SITES, CLOSED, CLOSED, token=Issuer(_ISSUER.name).token())
    for listener in (PUBLIC, EGRESS):
        case.expect(listener, SITES, OPEN, OPEN, path="/token", token=_ISSUER.token())


def removed_token(case: Case) -> None:
    _require_token(case, {"forwardOriginalToken": False}, removed_tokens=_ISSUER.name)
    for listener in (PUBLIC, EGRESS):
        case.expect(listener, SITES, CLOSED, OPEN, path="/token", token=_ISSUER.token())


def selector(case: Case, web_path: str = "/web") -> None:
    case.add_web()
    blog, other = f"{case.namespace}-blog", f"{case.namespace}-other"
    allowed = {"namespaces": {"from": "Selector", "selector": {"matchLabels": {"team": "web"}}}}
    spec = {"listeners": [{"name": "http", "port": 80, "protocol": "HTTP", "allowedRoutes": allowed}]}
    fix = {"route_namespaces": f"http={case.namespace},{blog}"} if case.is_fixed else {}
    case.finding = case.add("Gateway", spec, **fix), "gtm.internal/route-namespaces"
    for namespace, name, path in (
        (case.namespace, "web", web_path),
        (blog, "blog", "/blog"),
        (other, "cart", "/cart"),
    ):
        if name != "web":
            case.add_private(name, namespace)
        route = {
            "parentRefs": [{"namespace": case.namespace, "name": "web"}],
            "hostnames": [case.host],
            "rules": [{"matches": [{"path": {"value": path}}], "backendRefs": [{"name": name, "port": 80}]}],
        }
        case.add("HTTPRoute", route, name, namespace)
    case.expect(PUBLIC, SITES, OPEN, OPEN, path=web_path)
    case.expect(PUBLIC, SITES, CLOSED, OPEN, path="/blog", server="blog")
    case.expect(PUBLIC, SITES, CLOSED, CLOSED, path="/cart", server="cart")


def selector_and_default(case: Case) -> None:
    selector(case, "/")
    case.has_incident = False


def residency(case: Case) -> None:
    policy = {"residency": {"us": ["us"] if case.is_fixed else ["us", "ap"]}}
    case.finding = case.add_web(routing={"policy": policy}), "remove ap from them"
    for listener in (PUBLIC, EGRESS):
        case.expect(listener, HOME, OPEN, OPEN)
        case.expect(listener, ("us",), CLOSED, CLOSED)
        case.expect(listener, ("ap",), CLOSED, OPEN)


BUILDERS = (
    further_port,
    private_route,
    route_and_default,
    path_rule,
    workloads,
    ip_blocks,
    gateway_range,
    public_tcp,
    private_tcp,
    external_tls,
    forwarded_token,
    removed_token,
    selector,
    selector_and_default,
    residency,
)
