# SPDX-License-Identifier: Apache-2.0
"""Finds the paths that one resource serves, but that are another spelling of a path that a rule closes. Pure.

The resources do not show what clients send, so only the paths that routes and ALLOW rules name are tested.
"""

import re
from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from gtm.model.document import AuthorizationPolicy, Document
from gtm.model.document.istio.security import OperationPart
from gtm.model.ids import ServiceKey
from gtm.model.spellings import headers, paths
from gtm.model.syntax.re2 import matches_whole
from gtm.model.traffic import HttpRoutingRule, Match
from gtm.policy.closed_access.record import ClosedAccess
from gtm.policy.closed_access.restrictions import routes_and_index
from gtm.policy.translate.authorization import by_target, selects_ingress_gateway
from gtm.policy.translate.authorization_paths import split_pattern
from gtm.policy.translate.document_set import DocumentSet
from gtm.policy.translate.http_route import precedence, route_attachments, translate_route
from gtm.policy.translate.virtual_service import matched_services, translate_virtual_service
from gtm.policy.translate.virtual_service_delegate import merge_all_delegates


class _Rule(NamedTuple):
    resource: Document
    field_path: str
    rule: HttpRoutingRule


class _Collision(NamedTuple):
    resource: Document
    field_path: str
    path: str
    fix: str


def find_closed_spellings(resources: DocumentSet) -> Iterator[ClosedAccess]:
    rules_by_service = _rules_by_service(resources)
    index = by_target(resources.policies)
    at_gateway = list(filter(selects_ingress_gateway, resources.policies))
    found: dict[str, tuple[_Collision, list[ServiceKey]]] = {}
    for service in resources.proxied:
        groups = [index.of(service), at_gateway if service.spec.hosts else []]
        for collision in _collisions(groups, rules_by_service.get(service.service, [])):
            found.setdefault(str(collision.resource.key), (collision, []))[1].append(service.service)
    for collision, services in found.values():
        yield ClosedAccess(
            cause="path-spelling",
            resource=collision.resource,
            field_path=collision.field_path,
            message=f"it also rejects {collision.path}, which a route or an ALLOW rule names, because some "
            "servers ignore letter case, ;parameters or a trailing slash",
            fix=collision.fix,
            services=tuple(sorted(set(services))),
        )


def _rules_by_service(resources: DocumentSet) -> dict[ServiceKey, list[_Rule]]:
    """Return each service's HTTP rules in their order, whatever hosts and listeners they apply to."""
    if not (resources.virtual_services or resources.gateway_routes):
        return {}
    _, host_index = routes_and_index(resources)
    found: dict[ServiceKey, list[_Rule]] = {}
    for route in resources.gateway_routes:
        for service, scope in {key: scope for key, _, scope in route_attachments(route, host_index)}.items():
            rules = translate_route(route, scope, host_index)
            found.setdefault(service, []).extend(_Rule(route, "spec.rules", rule) for rule in rules)
    for entries in found.values():
        entries.sort(key=lambda entry: precedence(entry.rule))
    for merged in merge_all_delegates(resources.virtual_services):
        for service in matched_services(merged.document, host_index):
            found.setdefault(service, []).extend(
                _Rule(merged.document, "spec.http", rule)
                for rule in translate_virtual_service(merged.document, service, host_index)
            )
    return found


def _collisions(
    policy_groups: Sequence[Sequence[AuthorizationPolicy]], rules: Sequence[_Rule]
) -> Iterator[_Collision]:
    """A request must pass each group of policies, and the rules."""
    named = {
        match.path.value
        for entry in rules
        for match in entry.rule.matches
        if match.path and match.path.kind != "regex" and not entry.rule.responds_with_error
    }
    named.update(
        re.sub(r"\{\*+\}", "x", pattern).removesuffix("*")
        for policies in policy_groups
        for _, _, operation in _operations(policies, "ALLOW")
        for pattern in operation.paths
    )
    for path in sorted(path for path in named if path.startswith("/")):
        for policies in policy_groups:
            yield from _policy_collisions(policies, path)
        if any(entry.rule.responds_with_error for entry in rules):
            yield from _route_collisions(rules, path)


def _operations(
    policies: Iterable[AuthorizationPolicy], action: str
) -> Iterator[tuple[AuthorizationPolicy, str, OperationPart]]:
    for policy in policies:
        for index, rule in enumerate(policy.spec.rules if policy.action == action else ()):
            yield from ((policy, f"spec.rules[{index}].to", target.operation) for target in rule.to)


def _policy_collisions(policies: Sequence[AuthorizationPolicy], path: str) -> Iterator[_Collision]:
    for policy, field_path, operation in _operations(policies, "DENY"):
        if _is_other_spelling(operation.paths, path) and not _admits(operation.not_paths, path):
            yield _Collision(policy, field_path, path, f"add {path} to the rule's notPaths")
    allowing = [
        each for each in _operations(policies, "ALLOW") if not each[2].paths or _admits(each[2].paths, path)
    ]
    if all(_excludes(operation.not_paths, path) for _, _, operation in allowing if operation.paths):
        for policy, field_path, operation in allowing:
            if _is_other_spelling(operation.not_paths, path):
                yield _Collision(policy, field_path, path, f"allow {path} in an operation of its own")


def _is_other_spelling(patterns: Sequence[str], path: str) -> bool:
    return _excludes(patterns, path) and not _admits(patterns, path)


def _excludes(patterns: Iterable[str], path: str) -> bool:
    return any(matches_whole(paths.in_any_reading(split_pattern(each)), path) for each in patterns)


def _admits(patterns: Iterable[str], path: str) -> bool:
    return any(matches_whole(paths.in_every_reading(split_pattern(each)), path) for each in patterns)


def _route_collisions(rules: Iterable[_Rule], path: str) -> Iterator[_Collision]:
    for resource, field_path, rule in rules:
        for match in rule.matches:
            if _matches_as_sent(match, path):
                if not (match.headers or match.query_params or match.claims):
                    return
            elif (
                rule.responds_with_error
                and match.path
                and matches_whole(headers.path_in_any_reading(match.path), path)
            ):
                fix = f"put a rule that forwards {path} before the rule {rule.name}"
                yield _Collision(resource, field_path, path, fix)


def _matches_as_sent(match: Match, path: str) -> bool:
    if match.path is None:
        return True
    kind, value = match.path.kind, match.path.value
    if kind == "regex":
        return matches_whole(value, path)
    if match.ignore_case:
        value, path = value.lower(), path.lower()
    if kind == "segments":
        return f"{path}/".startswith(f"{value.rstrip('/')}/")
    return path == value if kind == "exact" else path.startswith(value)
