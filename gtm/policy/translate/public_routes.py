# SPDX-License-Identifier: Apache-2.0
"""Keeps a route that names no Gateway from taking external clients to anything private. Pure.

Gateways skip such a rule for external clients if one of its destinations or mirrors is not a public port.
A canary may reach services without public hosts in the called service's own namespace.
"""

from collections.abc import Iterable, Iterator
from dataclasses import replace

from gtm.model.document.service_fields import ServicePortPart
from gtm.model.ids import PortNumber, ServiceKey
from gtm.model.traffic import ConnectionRule, Destination, HostRules, HttpRoutingRule, Mirror
from gtm.policy.translate.public_ports import PublicPorts


def private_targets(
    rule: HttpRoutingRule | ConnectionRule,
    called_service: ServiceKey,
    called_port_id: int,
    public_ports: PublicPorts,
) -> Iterator[tuple[ServiceKey, PortNumber]]:
    """Yield each service and port for which external clients skip a rule. The first port has the ID 0."""
    if rule.mesh_route is None or not rule.destinations:
        return
    mirrors = rule.mirrors if isinstance(rule, HttpRoutingRule) else ()
    targets: Iterable[Destination | Mirror] = (*rule.destinations, *mirrors)
    for target in targets:
        if (key := target.service) is None:
            continue
        number = target.port.for_caller_port(called_port_id).number
        if (ports := public_ports.get(key)) is not None:
            is_allowed = not number or number in ports
        else:
            is_allowed = key in rule.mesh_route.canaries and key.namespace == called_service.namespace
        if not is_allowed:
            yield key, number


def restrict_http_rules(
    groups: tuple[HostRules, ...], service: ServiceKey, port_id: int, public_ports: PublicPorts
) -> tuple[HostRules, ...]:
    """Return a port's rules, with those that have private targets taken off the public listener."""

    def restrict(rule: HttpRoutingRule) -> HttpRoutingRule:
        if not any(private_targets(rule, service, port_id, public_ports)):
            return rule
        matches = (
            replace(each, on_public_listener=False, is_skipped=True) if each.on_public_listener else each
            for each in rule.matches
        )
        return replace(rule, matches=tuple(matches))

    restricted = tuple(replace(group, rules=tuple(map(restrict, group.rules))) for group in groups)
    return groups if restricted == groups else restricted


def restrict_connection_rules(
    rules: Iterable[ConnectionRule], service: ServiceKey, port: ServicePortPart, public_ports: PublicPorts
) -> tuple[ConnectionRule, ...]:
    """Return a port's rules, with those that have private targets taken off the public listener."""
    if port.port not in public_ports.get(service, ()):
        return tuple(rules)
    return tuple(
        replace(rule, on_public_listener=False)
        if any(private_targets(rule, service, 0, public_ports))
        else rule
        for rule in share_public_port(rules, port)
    )


def share_public_port(rules: Iterable[ConnectionRule], port: ServicePortPart) -> Iterable[ConnectionRule]:
    """Return the rules of a public port. All callers share a TCP port, so its rules cannot select any."""
    if port.protocol != "TCP":
        return rules
    return [replace(rule, on_egress_listener=True, on_public_listener=True) for rule in rules]
