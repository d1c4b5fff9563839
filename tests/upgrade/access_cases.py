# SPDX-License-Identifier: Apache-2.0
"""One set of resources for each safe default, with and without its fix, and the callers that each admits.

Only eu has endpoints, so the calls at the gateways of us and ap cross clusters. A default that the previous
release has too gives the same access before and after the upgrade. A new default uses `CLOSES`.
"""

from dataclasses import dataclass, field
from enum import Enum

from tests.integration.gateways.test_security import Issuer

ZONE = "apps.example.com"
SITES, HOME = ("eu", "us", "ap"), ("eu",)
LISTED_RANGE, LISTED, UNLISTED = "127.9.0.0/16", "127.9.0.1", "127.8.0.1"
PUBLIC, EGRESS, INGRESS = "public", "egress", "ingress"
FORGED_CALLER = "spiffe://forged.example/ns/shop/sa/admin"
_ISSUER = Issuer("https://login.example.com")
_POD_LABELS = {"app.kubernetes.io/name": "shop"}
_API_VERSIONS = {
    "AuthorizationPolicy": "security.istio.io/v1",
    "RequestAuthentication": "security.istio.io/v1",
    "VirtualService": "networking.istio.io/v1",
    "PeerAuthentication": "security.istio.io/v1",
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
    headers: tuple[tuple[str, str], ...] = ()
    server: str = "web"


@dataclass
class Case:
    """The resources of one namespace."""

    namespace: str
    is_fixed: bool
    server_ports: dict[str, int]
    gateway_port: int
    resources: list[dict] = field(default_factory=list)
    exports: list[dict] = field(default_factory=list)
    calls: list[Call] = field(default_factory=list)
    finding: tuple[str, str] | None = None
    """The resource that gtm must name while the fix is missing, and some words of the fix."""
    has_incident: bool = True
    """False if the gateways cannot tell the closure's denials from intended ones."""
    is_new: bool = True
    """Whether the previous release lacks the default, so that the finding is an error."""

    @property
    def host(self) -> str:
        return f"{self.namespace}.{ZONE}"

    def add(self, kind: str, spec: dict, name="web", **annotations: str) -> str:
        """Add a resource, and return its key."""
        metadata = {"namespace": self.namespace, "name": name}
        metadata["annotations"] = {
            f"gtm.internal/{key.replace('_', '-')}": text for key, text in annotations.items()
        }
        version = _API_VERSIONS.get(kind, "gtm.internal/v1alpha1")
        self.resources.append({"apiVersion": version, "kind": kind, "metadata": metadata, "spec": spec})
        return f"{kind}/{metadata['namespace']}/{name}"

    def export(self, name: str, server: str, labels: dict | None = None, **fields) -> None:
        endpoint = {"address": "127.0.0.1", "port": self.server_ports[server], "labels": labels or {}}
        service = {"namespace": self.namespace, "name": name, "port": 80}
        self.exports.append(service | {"endpoints": [endpoint]} | fields)

    def add_web(self, labels: dict | None = None, **spec) -> str:
        self.export("web", "web", labels)
        return self.add(
            "GlobalService", {"hosts": [self.host], "ports": [{"name": "http", "port": 80}], **spec}
        )

    def accepting(self, cause: str) -> dict[str, str]:
        return {"accept_closed": cause} if self.is_fixed and cause else {}

    def deny(self, operation: dict, selector: dict | None = None, **annotations: str) -> str:
        spec = {"action": "DENY", "rules": [{"to": [{"operation": operation}]}]}
        selection = {"selector": {"matchLabels": selector}} if selector else {}
        return self.add("AuthorizationPolicy", spec | selection, **annotations)

    def require_token(self, selector: dict, cause: str = "") -> None:
        selection = {"selector": {"matchLabels": selector}}
        issuers = {"jwtRules": [{"issuer": _ISSUER.name, "jwks": _ISSUER.keys}]}
        self.add("RequestAuthentication", selection | issuers, **self.accepting(cause))
        rules = {"rules": [{"from": [{"source": {"requestPrincipals": ["*"]}}]}]}
        policy = self.add("AuthorizationPolicy", selection | rules, **self.accepting(cause))
        self.finding = (policy, cause) if cause else None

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
    case.is_new = False
    case.expect(PUBLIC, SITES, OPEN, OPEN)
    case.expect(PUBLIC, SITES, CLOSED, OPEN, port=9090, server="rpc")
    case.expect(PUBLIC, SITES, CLOSED, CLOSED, port=9091, server="admin")
    case.expect(EGRESS, SITES, OPEN, OPEN, port=9091, server="admin")


def public_tcp(case: Case) -> None:
    case.export("web", "tcp", protocol="TCP")
    port = {"name": "tcp", "port": 80, "protocol": "TCP", "gatewayPort": case.gateway_port}
    case.add("GlobalService", {"hosts": [case.host], "ports": [port]})
    gateways = [f"{site}.lab.gtm.internal/gtm/gateway/{site}" for site in SITES]
    sources = ({"ipBlocks": [LISTED_RANGE]}, {"principals": gateways})
    case.add("AuthorizationPolicy", {"rules": [{"from": [{"source": each}]} for each in sources]})
    case.expect(case.gateway_port, SITES, OPEN, OPEN, source=LISTED)
    case.expect(case.gateway_port, SITES, CLOSED, CLOSED)


def _bearer(issuer: Issuer) -> tuple[tuple[str, str], ...]:
    return (("Authorization", f"Bearer {issuer.token()}"),)


def _expect_token_required(case: Case, without_token: Access, path: str = "/") -> None:
    for listener in (PUBLIC, EGRESS):
        case.expect(listener, SITES, OPEN, OPEN, path=path, headers=_bearer(_ISSUER))
        case.expect(listener, SITES, without_token, without_token, path=path)


def forwarded_token(case: Case) -> None:
    case.add_web()
    case.require_token({"app": "web"})
    _expect_token_required(case, CLOSED, "/token")
    case.expect(EGRESS, SITES, CLOSED, CLOSED, headers=_bearer(Issuer(_ISSUER.name)))


def token_by_labels(case: Case) -> None:
    case.add_web(_POD_LABELS)
    case.require_token(_POD_LABELS, "endpoint-labels")
    _expect_token_required(case, CLOSES)


def _deny_admin(case: Case, selector: dict, **operation) -> None:
    """The fix exempts a path that callers need, and accepts the rest of the closure."""
    case.add_web(_POD_LABELS)
    operation |= {"paths": ["/admin*"], "notPaths": ["/admin/health"] if case.is_fixed else []}
    case.finding = case.deny(operation, selector, **case.accepting("endpoint-labels")), "endpoint-labels"
    for listener in (PUBLIC, EGRESS):
        case.expect(listener, SITES, OPEN, OPEN)
        case.expect(listener, SITES, CLOSES, CLOSES, path="/admin")
        case.expect(listener, SITES, CLOSES, OPEN, path="/admin/health")


def endpoint_labels(case: Case) -> None:
    _deny_admin(case, _POD_LABELS)


def endpoint_port(case: Case) -> None:
    _deny_admin(case, {"app": "web"}, ports=[str(case.server_ports["web"])])


def canary(case: Case, labels: dict | None = None) -> None:
    """One server stands for both versions. The path /new always reaches the canary."""
    case.add_web(labels)
    case.export("web-canary", "web", labels)
    case.add("GlobalService", {"ports": [{"name": "http", "port": 80}]}, "web-canary")
    rules = [
        {
            "match": [{"uri": {"prefix": prefix}}],
            "route": [
                {"destination": {"host": "web"}, "weight": 100 - weight},
                {"destination": {"host": "web-canary"}, "weight": weight},
            ],
        }
        for prefix, weight in (("/new", 100), ("/old", 0), ("/", 50))
    ]
    case.add("VirtualService", {"hosts": ["web"], "http": rules})
    case.require_token({"app": "web"}, "canary-policies")
    _expect_token_required(case, CLOSES, "/new")
    case.expect(PUBLIC, SITES, CLOSED, CLOSED, path="/old")
    case.expect(PUBLIC, SITES, OPEN, OPEN, path="/token", headers=_bearer(_ISSUER))


def labelled_canary(case: Case) -> None:
    canary(case, {"app": "web"})


def spellings(case: Case) -> None:
    """No resource shows which spellings callers send, so this case has neither a finding nor a fix."""
    admin = f"admin-{case.host}"
    case.add_web(hosts=[case.host, admin])
    rules = [
        {"to": [{"operation": {"paths": ["/admin*"]}}, {"operation": {"hosts": [admin]}}]},
        {"when": [{"key": "request.headers[x-role]", "values": ["guest"]}]},
    ]
    case.add("AuthorizationPolicy", {"action": "DENY", "rules": rules})
    if case.is_fixed:
        return
    guest, staff = ("x-role", "guest"), ("x-role", "staff")
    case.expect(PUBLIC, SITES, CLOSED, CLOSED, host=admin)
    case.expect(PUBLIC, SITES, CLOSES, CLOSES, host=f"{admin}:")
    for listener in (PUBLIC, EGRESS):
        case.expect(listener, SITES, OPEN, OPEN, path="/api//a%2Fb", headers=(staff,))
        case.expect(listener, SITES, CLOSED, CLOSED, path="//admin")
        case.expect(listener, SITES, CLOSES, CLOSES, path="/ADMIN")
        case.expect(listener, SITES, CLOSED, CLOSED, headers=(guest,))
        case.expect(listener, SITES, CLOSES, CLOSES, headers=(staff, guest))


def path_spelling(case: Case) -> None:
    case.add_web()
    routes = [
        {"match": [{"uri": {"exact": path}}], "route": [{"destination": {"host": "web"}}]}
        for path in ("/docs", "/Docs")
    ]
    case.add("VirtualService", {"hosts": ["web"], "http": routes})
    policy = case.deny({"paths": ["/Docs"], "notPaths": ["/docs"] if case.is_fixed else []})
    case.finding, case.has_incident = (policy, "add /docs to the rule's notPaths"), False
    for listener in (PUBLIC, EGRESS):
        case.expect(listener, SITES, CLOSES, OPEN, path="/docs")
        case.expect(listener, SITES, CLOSED, CLOSED, path="/Docs")


def vouched_header(case: Case) -> None:
    """The server responds to /forged only if it receives the forged identity. No resource shows this case."""
    case.add_web()
    for listener in () if case.is_fixed else (PUBLIC, EGRESS):
        for name in ("x-gtm-caller", "x_gtm_caller"):
            case.expect(listener, SITES, CLOSES, CLOSES, path="/forged", headers=((name, FORGED_CALLER),))
        case.expect(listener, SITES, OPEN, OPEN, path="/forged", headers=(("x_own", FORGED_CALLER),))


def plaintext_ingress(case: Case) -> None:
    case.add_web()
    spec = {"selector": {"matchLabels": {"app": "web"}}, "mtls": {"mode": "PERMISSIVE"}}
    fix = {"plaintext_ingress": "true"} if case.is_fixed else {}
    case.finding = case.add("PeerAuthentication", spec, **fix), "gtm.internal/plaintext-ingress"
    case.expect(INGRESS, HOME, CLOSES, OPEN)
    case.expect(EGRESS, SITES, OPEN, OPEN)


BUILDERS = (
    further_port,
    public_tcp,
    forwarded_token,
    token_by_labels,
    endpoint_labels,
    endpoint_port,
    canary,
    labelled_canary,
    spellings,
    path_spelling,
    vouched_header,
    plaintext_ingress,
)
