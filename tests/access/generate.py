# SPDX-License-Identifier: Apache-2.0
"""Seeded configurations and calls."""

from dataclasses import replace
from math import ceil
from random import Random

from tests.access.model import (
    GROUPS_CLAIM,
    ISSUER,
    Application,
    Call,
    Condition,
    Configuration,
    Destination,
    Identity,
    Policy,
    Port,
    Route,
    RouteRule,
    Service,
    gateway_principal,
    trust_domain,
)

CALLS_PER_APPLICATION = 25
_APPLICATIONS_PER_CONFIGURATION = 16
_IDENTITIES: tuple[Identity, ...] = ("enforced", "none", "migration", "enforced", "none")

ACCOUNTS = ("billing/api", "billing/batch", "lab/api")
SOURCES = ("127.0.0.8", "127.0.0.9", "127.0.1.8", "10.9.0.7", "100.64.0.7", "198.51.100.7", "203.0.113.9")
# The gateways call each other from 127.0.0.1, so a rule for that address must not match their callers.
_BLOCKS = (
    "127.0.0.8",
    "127.0.0.0/24",
    "127.0.0.1",
    "127.0.0.0/8",
    "10.9.0.0/16",
    "203.0.113.0/24",
    "192.0.2.7",
)
_VALUES = {
    "principals": (
        *("cluster.local/ns/billing/sa/api", "cluster.local/ns/lab/sa/api", "cluster.local/ns/billing/*"),
        *(f"{trust_domain('eu')}/ns/billing/sa/api", "*/sa/api", "*"),
        *(gateway_principal("eu"), gateway_principal("us")),
    ),
    "namespaces": ("billing", "lab", "bill*", "*"),
    "serviceAccounts": ACCOUNTS,
    "ipBlocks": _BLOCKS,
    "remoteIpBlocks": _BLOCKS,
    "paths": (
        "/admin*",
        "/admin",
        "/admin/*",
        "/public/*",
        "*/users",
        "/public/{*}",
        "/admin/{**}",
        "/cart*",
    ),
    "methods": ("GET", "POST"),
    "requestPrincipals": ("*", f"{ISSUER}/ann", f"{ISSUER}/*"),
    GROUPS_CLAIM: ("admins", "staff"),
}
_CONNECTION_FIELDS = ("principals", "namespaces", "serviceAccounts", "ipBlocks", "remoteIpBlocks", "ports")
_REQUEST_FIELDS = ("paths", "paths", "paths", "methods", "requestPrincipals", GROUPS_CLAIM)
_PATHS = ("", "admin", "admin/users", "public/a", "public/a/users", "cart", "cart/admin", "old", "old/admin")
_SLASHES = ("//", "///", "/%2f", "%2F", "%2f", "/%5c", "%5C", "\\", "/\\", "/./", "/x/../", "/x/%2e%2e/")
_DETOURS = ("/public/..", "/public/..%2f", "/public%2f..", "/public/%2e%2e%5c", "/public//..", "/old..")
_FORWARDING = (None, None, "unset", "unset", "true", "false")


def generate(seed: int, count: int) -> list[Configuration]:
    """Return configurations with at least `count` calls. The first three have each state of identity."""
    applications = ceil(count / CALLS_PER_APPLICATION)
    size = min(_APPLICATIONS_PER_CONFIGURATION, ceil(applications / 3))
    return [
        _configuration(Random(f"{seed}/{index}"), f"c{index}", _IDENTITIES[index % len(_IDENTITIES)], size)
        for index in range(ceil(applications / size))
    ]


def _configuration(random: Random, name: str, identity: Identity, size: int) -> Configuration:
    applications = tuple(_application(random, index, identity) for index in range(size))
    return Configuration(
        name,
        identity,
        applications,
        failover=random.choice(("endpoints", "plan")),
        public_trusted_hops=random.choice((0, 1)),
        gateway_policies=_gateway_policies(random, applications),
        gateway_jwt=random.choice((None, *_FORWARDING)),
    )


def _application(random: Random, index: int, identity: Identity) -> Application:
    namespace, tcp = f"a{index}", 10000 + 10 * index

    def further(number: int, protocol: str) -> Port:
        return Port(number, protocol, marked=random.random() < 0.4)

    def http(namespace: str, name: str, *ports: Port, has_hosts: bool = False) -> Service:
        return Service(namespace, name, (Port(80, "HTTP"), *ports), has_hosts, random.choice(_FORWARDING))

    web = http(namespace, "web", further(9090, "HTTP"), further(tcp, "TCP"), has_hosts=True)
    cart = http(namespace, "cart", Port(9090, "HTTP"), has_hosts=random.random() < 0.3)
    vault = http(f"{namespace}-other", "vault", has_hosts=random.random() < 0.2)
    db = Service(namespace, "db", (Port(tcp + 1, "TCP"), further(tcp + 2, "TCP")), random.random() < 0.5)
    queue = Service(namespace, "queue", (Port(tcp + 3, "TCP"),), random.random() < 0.5)
    replica = Service(namespace, "replica", (Port(tcp + 4, "TCP"),))
    services = (web, cart, vault, db, queue, replica)

    policies: dict[str, tuple[Policy, ...]] = {}
    for service in services:
        if service.ports[0].protocol == "TCP" and identity == "enforced" and random.random() < 0.4:
            policies[namespace] = (*policies.get(namespace, ()), _account_policy(random, service))
            continue
        for _ in range(random.choice((0, 1, 1, 2))):
            policies[service.namespace] = (*policies.get(service.namespace, ()), _policy(random, service))
    routes = [_http_route(random, web, cart, vault)] if random.random() < 0.7 else []
    if random.random() < 0.5:
        destinations = _destinations(random, [(queue, tcp + 3), (replica, tcp + 4)])
        gateways = random.choice(((), ("mesh",), ("mesh", "public")))
        routes.append(Route("VirtualService", queue, "TCP", gateways, (RouteRule(destinations),)))
    targets = random.choices(services, (12, 2, 1, 3, 2, 1), k=CALLS_PER_APPLICATION)
    calls = tuple(_call(random, service, identity) for service in targets)
    return Application(namespace, services, policies, tuple(routes), calls)


def _policy(random: Random, service: Service) -> Policy:
    rules = tuple(_rule(random, service) for _ in range(random.choices((0, 1, 2, 3), (1, 16, 10, 3))[0]))
    action = random.choice(("ALLOW", "DENY")) if rules else "ALLOW"
    return Policy(action, rules, app=service.name if random.random() < 0.95 else "")


def _account_policy(random: Random, service: Service) -> Policy:
    """Only exact names admit a sidecar to a TCP port, and few random policies have only those."""
    accounts = random.sample(ACCOUNTS, 2)
    domain = random.choice(("cluster.local", trust_domain("eu")))
    principals = tuple("{}/ns/{}/sa/{}".format(domain, *each.split("/")) for each in accounts)
    names = random.choice(
        (Condition("serviceAccounts", tuple(accounts)), Condition("principals", principals))
    )
    addresses = Condition("ipBlocks", tuple(random.sample(_BLOCKS, 2)), negated=random.random() < 0.5)
    return Policy("ALLOW", ((names, addresses) if random.random() < 0.4 else (names,),), service.name)


def _rule(random: Random, service: Service, without: str = "") -> tuple[Condition, ...]:
    has_requests = service.ports[0].protocol == "HTTP" or random.random() < 0.15
    fields = [each for each in (*_CONNECTION_FIELDS, *_REQUEST_FIELDS * has_requests) if each != without]
    values = _VALUES | {"ports": tuple(str(port.number) for port in service.ports)}
    conditions = {}
    for field in random.choices(fields, k=random.choice((1, 1, 1, 2, 2, 3))):
        chosen = tuple(dict.fromkeys(random.choices(values[field], k=random.choice((1, 1, 2)))))
        negated = random.random() < 0.35
        conditions[field, negated] = Condition(field, chosen, negated)
    # Istio rejects a source that has serviceAccounts beside principals or namespaces.
    if any(field == "serviceAccounts" for field, _ in conditions):
        return tuple(each for each in conditions.values() if each.field not in {"principals", "namespaces"})
    return tuple(conditions.values())


def _gateway_policies(random: Random, applications: tuple[Application, ...]) -> tuple[Policy, ...]:
    """These policies cover the whole fleet, so each rule names one host or one TCP port."""
    policies = []
    for action in random.choice(((), ("DENY",), ("ALLOW",), ("ALLOW", "DENY"))):
        chosen = random.sample(applications, ceil(len(applications) / 4))
        webs, dbs = ([each.services[index] for each in chosen] for index in (0, 3))
        hosts = Condition("hosts", tuple(web.public_host for web in webs))
        tcp_ports = Condition("ports", tuple(str(db.ports[0].number) for db in dbs))
        http_ports = Condition("ports", ("80", "9090"))
        rules = [
            (replace(hosts, values=(web.public_host,)), http_ports, *_rule(random, web, "ports"))
            for web in webs
        ]
        rules += [
            (replace(tcp_ports, values=(str(db.ports[0].number),)), *_rule(random, db, "ports")) for db in dbs
        ]
        if action == "ALLOW":
            rules.append((replace(hosts, negated=True),))
            rules.append((Condition("ports", http_ports.values + tcp_ports.values, negated=True),))
        policies.append(Policy(action, tuple(rules)))
    return tuple(policies)


def _http_route(random: Random, web: Service, cart: Service, vault: Service) -> Route:
    targets = [(web, 80), (web, 9090), (cart, 80), (cart, 80), (cart, 9090)]
    if random.random() < 0.25:
        kind, rewrites = "HTTPRoute", ("/admin", "/public")
        gateways = random.choice((("mesh",), ("public",), ("mesh", "public")))
    else:
        kind, rewrites = "VirtualService", ("/admin", "/public", "/public/", "/")
        gateways = random.choice(((), (), (), ("mesh",), ("public",), ("mesh", "public")))
        targets.append((vault, 80))
    rules = [
        RouteRule(_destinations(random, targets), "/cart"),
        RouteRule(_destinations(random, [(web, 80), *targets]), "/old", random.choice(rewrites)),
        RouteRule(_destinations(random, [(web, 80)] * 6 + targets)),
    ]
    return Route(
        kind, web, "HTTP", gateways, tuple(each for each in rules if random.random() < 0.85) or (rules[0],)
    )


def _destinations(random: Random, targets: list[tuple[Service, int]]) -> tuple[Destination, ...]:
    first = random.choice(targets)
    if random.random() < 0.65:
        return (Destination(*first),)
    second, weight = random.choice([each for each in targets if each != first]), random.choice((0, 50, 100))
    return (Destination(*first, weight), Destination(*second, 100 - weight))


def _call(random: Random, service: Service, identity: Identity) -> Call:
    port = random.choice((service.ports[0], *service.ports))
    source = random.choice(SOURCES)
    call = Call(random.choice(("eu", "us")), "egress", source, service, port)
    account = random.choice(ACCOUNTS) if identity != "none" and random.random() < 0.6 else ""
    if port.protocol == "TCP":
        return replace(call, account=account if identity == "enforced" and random.random() < 0.6 else "")
    if random.random() < (0.5 if service.has_hosts else 0.2):
        host = service.public_host if service.has_hosts and random.random() < 0.95 else service.internal_host
        call = replace(call, listener="public", host=host)
    else:
        call = replace(call, account=account, host=service.internal_host)
    return replace(
        call,
        method=random.choice(("GET", "POST")),
        path=_path(random),
        token=random.choices(("", "ann", "bob", "expired", "unsigned"), (8, 6, 4, 1, 1))[0],
        forwarded_for=random.choice(("", "", "192.0.2.7", "127.0.0.8")),
        spoofs=random.random() < 0.2,
    )


def _path(random: Random) -> str:
    segments = random.choice(_PATHS).split("/")
    path = "".join(f"/{segment}" for segment in segments)
    spelling = random.random()
    if spelling < 0.4:
        slashes = [random.choice(("/", *random.sample(_SLASHES, 2))) for _ in segments]
        path = "".join(slash + segment for slash, segment in zip(slashes, segments, strict=True))
        path = path if path.startswith("/") else f"/{path}"
    elif spelling < 0.5:
        path = random.choice(_DETOURS) + path
    elif spelling < 0.55:
        path = path.replace("admin", "%61dmin").replace("users", "user%73")
    return path + random.choice(("", "", "", "?next=//a%2Fb"))
