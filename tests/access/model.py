# SPDX-License-Identifier: Apache-2.0
"""Generated configurations, calls and their results, as plain data."""

from dataclasses import dataclass, field
from typing import Literal

ISSUER = "https://login.example.com"
LISTED_RANGE = "198.51.100.0/24"
"""The range that both clusters list as private."""
GROUPS_CLAIM = "request.auth.claims[groups]"
GROUPS_BY_USER = {"ann": ["admins", "staff"], "bob": ["staff"]}

Identity = Literal["none", "migration", "enforced"]
Forwarding = Literal["unset", "true", "false"]
"""The value of `forwardOriginalToken` in a RequestAuthentication."""


def trust_domain(cluster: str) -> str:
    return f"{cluster}.cluster.gtm.internal"


def gateway_principal(cluster: str) -> str:
    return f"{trust_domain(cluster)}/gtm/gateway/{cluster}"


@dataclass(frozen=True)
class Condition:
    """One field of a rule, such as `paths`. If `negated`, it is the field's `not…` form."""

    field: str
    values: tuple[str, ...]
    negated: bool = False


@dataclass(frozen=True)
class Policy:
    """An AuthorizationPolicy. Without `app`, it covers its whole namespace."""

    action: Literal["ALLOW", "DENY"]
    rules: tuple[tuple[Condition, ...], ...]
    app: str = ""


@dataclass(frozen=True)
class Port:
    number: int
    protocol: Literal["HTTP", "TCP"]
    marked: bool = False


@dataclass(frozen=True)
class Service:
    """A GlobalService. It has a RequestAuthentication if `jwt` is set."""

    namespace: str
    name: str
    ports: tuple[Port, ...]
    has_hosts: bool = False
    jwt: Forwarding | None = None

    @property
    def key(self) -> str:
        return f"{self.namespace}/{self.name}"

    @property
    def public_host(self) -> str:
        return f"{self.name}.{self.namespace}.example.com"

    @property
    def internal_host(self) -> str:
        return f"{self.name}.{self.namespace}.global"


@dataclass(frozen=True)
class Destination:
    service: Service
    port: int
    weight: int = 100


@dataclass(frozen=True)
class RouteRule:
    destinations: tuple[Destination, ...]
    prefix: str = ""
    rewrite: str = ""


@dataclass(frozen=True)
class Route:
    """A route for a service. `gateways` can hold "mesh" and "public", which is a Gateway."""

    kind: Literal["VirtualService", "HTTPRoute"]
    service: Service
    protocol: Literal["HTTP", "TCP"]
    gateways: tuple[str, ...]
    rules: tuple[RouteRule, ...]


@dataclass(frozen=True)
class Call:
    """A request or a TCP connection to one cluster's gateway.

    `account` is the "namespace/name" in the caller's certificate. `token` is a user, "expired" or "unsigned".
    With `spoofs`, the caller also sends the headers that gateways send to each other.
    """

    cluster: str
    listener: Literal["public", "egress"]
    source: str
    service: Service
    port: Port
    account: str = ""
    host: str = ""
    method: str = ""
    path: str = ""
    token: str = ""
    forwarded_for: str = ""
    spoofs: bool = False


@dataclass(frozen=True)
class Application:
    """Services whose routes and policies affect no other application, and the calls to them."""

    namespace: str
    services: tuple[Service, ...]
    policies: dict[str, tuple[Policy, ...]]
    routes: tuple[Route, ...]
    calls: tuple[Call, ...] = ()


@dataclass(frozen=True)
class Configuration:
    """Everything that one pair of gateways serves."""

    name: str
    identity: Identity
    applications: tuple[Application, ...]
    failover: Literal["endpoints", "plan"] = "plan"
    public_trusted_hops: int = 0
    gateway_policies: tuple[Policy, ...] = ()
    gateway_jwt: Forwarding | None = None


@dataclass(frozen=True)
class Delivery:
    """A call as a backend received it. `token` is the caller's own, or empty."""

    service: str
    port: int
    cluster: str
    path: str = ""
    token: str = ""


@dataclass(frozen=True)
class Result:
    """The status that the caller got, and every delivery of the call. Status 0 is a closed connection."""

    status: int
    deliveries: tuple[Delivery, ...] = ()


@dataclass
class Expectation:
    """The correct results of a call. With `may_vary`, the result may change between two attempts."""

    deliveries: set[Delivery] = field(default_factory=set)
    may_deny: bool = False
    may_vary: bool = False
