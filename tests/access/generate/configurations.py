# SPDX-License-Identifier: Apache-2.0
"""Seeded configurations. Half of their applications vary routes and ports, and the others are releases."""

from dataclasses import replace
from math import ceil
from random import Random

from tests.access.generate.calls import random_call
from tests.access.generate.policies import (
    FORWARDING,
    account_policy,
    gateway_policies,
    random_authentication,
    random_policy,
)
from tests.access.generate.releases import random_endpoints, release
from tests.access.model import (
    Application,
    Configuration,
    Destination,
    Identity,
    Policy,
    Port,
    Route,
    RouteRule,
    Service,
)

CALLS_PER_APPLICATION = 25
_APPLICATIONS_PER_CONFIGURATION = 16
_IDENTITIES: tuple[Identity, ...] = ("enforced", "none", "migration", "enforced", "none")


def generate(seed: int, count: int) -> list[Configuration]:
    """Return configurations with at least `count` calls. The first three have each state of identity."""
    applications = ceil(count / CALLS_PER_APPLICATION)
    size = min(_APPLICATIONS_PER_CONFIGURATION, ceil(applications / 3))
    return [
        _configuration(Random(f"{seed}/{index}"), f"c{index}", _IDENTITIES[index % len(_IDENTITIES)], size)
        for index in range(ceil(applications / size))
    ]


def _configuration(random: Random, name: str, identity: Identity, size: int) -> Configuration:
    applications = tuple(
        release(random, index, identity, CALLS_PER_APPLICATION)
        if index % 2
        else _application(random, index, identity)
        for index in range(size)
    )
    return Configuration(
        name,
        identity,
        applications,
        failover=random.choice(("endpoints", "plan")),
        public_trusted_hops=random.choice((0, 1)),
        gateway_policies=gateway_policies(random, applications),
        gateway_jwt=random.choice((None, None, None, *FORWARDING)),
    )


def _application(random: Random, index: int, identity: Identity) -> Application:
    namespace, tcp = f"a{index}", 10000 + 10 * index

    def further(number: int, protocol: str) -> Port:
        return Port(number, protocol, marked=random.random() < 0.4)

    def http(namespace: str, name: str, *ports: Port, has_hosts: bool = False) -> Service:
        return Service(namespace, name, (Port(80, "HTTP"), *ports), has_hosts)

    web = http(namespace, "web", further(9090, "HTTP"), further(tcp, "TCP"), has_hosts=True)
    cart = http(namespace, "cart", Port(9090, "HTTP"), has_hosts=random.random() < 0.3)
    vault = http(f"{namespace}-other", "vault", has_hosts=random.random() < 0.2)
    db = Service(namespace, "db", (Port(tcp + 1, "TCP"), further(tcp + 2, "TCP")), random.random() < 0.5)
    queue = Service(namespace, "queue", (Port(tcp + 3, "TCP"),), random.random() < 0.5)
    replica = Service(namespace, "replica", (Port(tcp + 4, "TCP"),))
    web, cart, vault, db, queue, replica = services = tuple(
        replace(each, endpoints=random_endpoints(random, each.name)) if random.random() < 0.5 else each
        for each in (web, cart, vault, db, queue, replica)
    )
    authentications = tuple(
        random_authentication(random, each) for each in services[:3] if random.random() < 0.6
    )

    policies: dict[str, tuple[Policy, ...]] = {}
    for service in services:
        if service.ports[0].protocol == "TCP" and identity == "enforced" and random.random() < 0.4:
            policies[namespace] = (*policies.get(namespace, ()), account_policy(random, service))
            continue
        for _ in range(random.choice((0, 1, 1, 2))):
            policies[service.namespace] = (
                *policies.get(service.namespace, ()),
                random_policy(random, service),
            )
    routes = [_http_route(random, web, cart, vault)] if random.random() < 0.7 else []
    if random.random() < 0.5:
        destinations = _destinations(random, [(queue, tcp + 3), (replica, tcp + 4)])
        gateways = random.choice(((), ("mesh",), ("mesh", "public")))
        routes.append(Route("VirtualService", queue, "TCP", gateways, (RouteRule(destinations),)))
    targets = random.choices(services, (12, 2, 1, 3, 2, 1), k=CALLS_PER_APPLICATION)
    calls = tuple(random_call(random, service, identity) for service in targets)
    return Application(namespace, services, policies, tuple(routes), calls, authentications)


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
