# SPDX-License-Identifier: Apache-2.0
"""Seeded policies and RequestAuthentications, and their selectors."""

from dataclasses import replace
from math import ceil
from random import Random

from tests.access.generate.calls import ACCOUNTS
from tests.access.model import (
    GROUPS_CLAIM,
    ISSUER,
    ROLE_HEADER,
    SECOND_ISSUER,
    Application,
    Authentication,
    Condition,
    Pairs,
    Policy,
    Service,
    gateway_principal,
    trust_domain,
)

FORWARDING = ("unset", "unset", "true", "false")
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
    "requestPrincipals": ("*", f"{ISSUER}/ann", f"{ISSUER}/*", f"{SECOND_ISSUER}/*"),
    ROLE_HEADER: ("admin", "guest", "adm*", "*est", "*"),
    GROUPS_CLAIM: ("admins", "staff"),
}
_CONNECTION_FIELDS = ("principals", "namespaces", "serviceAccounts", "ipBlocks", "remoteIpBlocks", "ports")
_REQUEST_FIELDS = (
    "paths",
    "paths",
    "paths",
    "methods",
    "requestPrincipals",
    GROUPS_CLAIM,
    "hosts",
    ROLE_HEADER,
)


def random_selector(random: Random, service: Service) -> Pairs:
    """Return the service's name, or labels of one endpoint. A few mix in a label of the GlobalService."""
    labels = random.choice(service.endpoints).labels
    if not labels or random.random() < 0.35:
        return (("app", service.name),)
    chosen = dict(random.sample(labels, random.choice((1, 2))))
    if service.labels and random.random() < 0.2:
        chosen = random.choice(({}, chosen)) | dict(service.labels)
    return tuple(chosen.items())


def random_authentication(random: Random, service: Service) -> Authentication:
    issuer = random.choice((ISSUER, ISSUER, ISSUER, SECOND_ISSUER))
    return Authentication(
        service.namespace, random_selector(random, service), issuer, random.choice(FORWARDING)
    )


def random_policy(random: Random, service: Service) -> Policy:
    rules = tuple(_rule(random, service) for _ in range(random.choices((0, 1, 2, 3), (1, 16, 10, 3))[0]))
    action = random.choice(("ALLOW", "DENY")) if rules else "ALLOW"
    return Policy(action, rules, random_selector(random, service) if random.random() < 0.95 else ())


def simple_policy(random: Random, service: Service) -> Policy:
    """Return a policy with one condition, so that its selector or a spelling decides many calls."""
    fields = ("ports", "ipBlocks")
    if service.ports[0].protocol == "HTTP":
        fields = ("ports", "paths", "methods", "requestPrincipals", "hosts", ROLE_HEADER, ROLE_HEADER)
    rule = (_condition(random, service, random.choice(fields)),)
    if service.ports[0].protocol == "HTTP" and random.random() < 0.2:
        rule = (Condition("requestPrincipals", ("*",)),)
        return Policy("ALLOW", (rule,), random_selector(random, service))
    return Policy(random.choice(("ALLOW", "DENY", "DENY")), (rule,), random_selector(random, service))


def account_policy(random: Random, service: Service) -> Policy:
    """Only exact names admit a sidecar to a TCP port, and few random policies have only those."""
    accounts = random.sample(ACCOUNTS, 2)
    domain = random.choice(("cluster.local", trust_domain("eu")))
    principals = tuple("{}/ns/{}/sa/{}".format(domain, *each.split("/")) for each in accounts)
    names = random.choice(
        (Condition("serviceAccounts", tuple(accounts)), Condition("principals", principals))
    )
    addresses = Condition("ipBlocks", tuple(random.sample(_BLOCKS, 2)), negated=random.random() < 0.5)
    return Policy(
        "ALLOW",
        ((names, addresses) if random.random() < 0.4 else (names,),),
        random_selector(random, service),
    )


def _condition(random: Random, service: Service, field: str) -> Condition:
    offsets = (0, *(each.port_offset for each in service.endpoints))
    values = _VALUES | {
        "ports": [str(port.number + offset) for port in service.ports for offset in offsets],
        "hosts": (
            service.public_host,
            service.internal_host,
            "*.example.com",
            "*.global",
            f"{service.name}.*",
        ),
    }
    chosen = tuple(dict.fromkeys(random.choices(values[field], k=random.choice((1, 1, 2)))))
    return Condition(field, chosen, negated=random.random() < 0.35)


def _rule(random: Random, service: Service, without: tuple[str, ...] = ()) -> tuple[Condition, ...]:
    has_requests = service.ports[0].protocol == "HTTP" or random.random() < 0.15
    fields = [each for each in (*_CONNECTION_FIELDS, *_REQUEST_FIELDS * has_requests) if each not in without]
    conditions = {}
    for field in random.choices(fields, k=random.choice((1, 1, 1, 2, 2, 3))):
        condition = _condition(random, service, field)
        conditions[field, condition.negated] = condition
    # Istio rejects a source that has serviceAccounts beside principals or namespaces.
    if any(field == "serviceAccounts" for field, _ in conditions):
        return tuple(each for each in conditions.values() if each.field not in {"principals", "namespaces"})
    return tuple(conditions.values())


def gateway_policies(random: Random, applications: tuple[Application, ...]) -> tuple[Policy, ...]:
    """These policies cover the whole fleet, so each rule names one host or one TCP port."""
    policies = []
    for action in random.choice(((), ("DENY",), ("ALLOW",), ("ALLOW", "DENY"))):
        chosen = random.sample(applications, ceil(len(applications) / 4))
        webs, dbs = ([each.services[index] for each in chosen] for index in (0, 3))
        hosts = Condition("hosts", tuple(web.public_host for web in webs))
        tcp_ports = Condition("ports", tuple(str(db.ports[0].number) for db in dbs))
        http_ports = Condition("ports", ("80", "9090"))
        rules = [
            (replace(hosts, values=(web.public_host,)), http_ports, *_rule(random, web, ("ports", "hosts")))
            for web in webs
        ]
        rules += [
            (replace(tcp_ports, values=(str(db.ports[0].number),)), *_rule(random, db, ("ports",)))
            for db in dbs
        ]
        if action == "ALLOW":
            rules.append((replace(hosts, negated=True),))
            rules.append((Condition("ports", http_ports.values + tcp_ports.values, negated=True),))
        policies.append(Policy(action, tuple(rules)))
    return tuple(policies)
