# SPDX-License-Identifier: Apache-2.0
"""Builds the header matchers that limit a route to some of its virtual host's domains."""

from collections.abc import Iterable

from envoy.config.route.v3 import route_components_pb2

from gtm.xds.resources.route import route_actions

AuthorityMatchers = list[route_components_pb2.HeaderMatcher]
_PORT = r":[^:\]]*"


def select_domains(rule_domains: list[str], all_host_domains: tuple[str, ...]) -> list[AuthorityMatchers]:
    """Return alternative lists of matchers for the authorities whose most specific domain is selected.

    A wildcard excludes the domains below it that are not selected, as it would between virtual hosts.
    """
    unselected = [domain for domain in all_host_domains if domain not in rule_domains]
    if not unselected:
        return [[]]
    selected_by_exclusions: dict[tuple[str, ...], list[str]] = {}
    for domain in rule_domains:
        below = [other for other in unselected if other.endswith(domain[1:])] if domain[0] == "*" else []
        selected_by_exclusions.setdefault(tuple(below), []).append(domain)
    alternatives = []
    for excluded, included in selected_by_exclusions.items():
        matchers = [_domains_matcher(included)]
        if excluded:
            matchers.append(_domains_matcher(excluded))
            matchers[-1].invert_match = True
        alternatives.append(matchers)
    return alternatives


def _domains_matcher(domains: Iterable[str]) -> route_components_pb2.HeaderMatcher:
    """Match the authorities that Envoy routes to these hosts and wildcards.

    Envoy ignores the last colon and any text after it, unless a `]` follows, as in an IPv6 address.
    """
    escaped = [domain.replace(".", "[.]") for domain in domains]
    alternatives = []
    if hosts := "|".join(domain for domain in escaped if domain[0] != "*"):
        alternatives.append(f"(?:{hosts})(?:{_PORT})?")
    if suffixes := [domain[1:] for domain in escaped if domain[0] == "*"]:
        suffix = f"(?:{'|'.join(suffixes)})"
        alternatives += [f".+{suffix}{_PORT}", rf"(?:[^:]+|.*\][^:]*){suffix}"]
    return route_actions.authority_matcher(f"(?i:{'|'.join(alternatives)})")
