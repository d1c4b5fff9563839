# SPDX-License-Identifier: Apache-2.0
"""Counts the responses to external clients that skip a rule (gtm.policy.translate.public_routes). Pure.

Each later route that can take such a request gets a copy in front of it, which has statistics of its own.
The copy only adds conditions to the route's match, so every request gets the same action as without it.
"""

from collections.abc import Iterable, Iterator, Sequence
from itertools import islice

from envoy.config.route.v3.route_components_pb2 import Route, RouteMatch

from gtm.model.traffic import HeaderOrQueryMatch, Match, TextMatch
from gtm.xds.resources import names
from gtm.xds.resources.route import route_actions
from gtm.xds.resources.route.domain_matchers import AuthorityMatchers

MAX_COPIES = 16
"""The limit for each route, so that the copies cannot grow with the square of the number of rules."""


def skipped_conditions(match: Match, authorities: AuthorityMatchers) -> Iterator[RouteMatch]:
    """Yield alternative conditions for a match's requests. Each also tests its path as a header."""
    if match.claims:  # They would make the JWT filter select the route again.
        return
    for path in _path_header_values(match.path):
        conditions = RouteMatch(headers=authorities)
        route_actions.fill_route_match(conditions, match)
        header = route_actions.header_matcher(HeaderOrQueryMatch(":path", path))
        header.string_match.ignore_case = match.ignore_case and path.kind != "regex"
        conditions.headers.append(header)
        yield conditions


def _path_header_values(path: TextMatch | None) -> list[TextMatch]:
    """The header includes the query. A regex stays as it is, because Envoy could reject a longer one."""
    if path is None or not path.value:
        return [TextMatch("prefix", "/")]
    if path.kind == "exact":
        return [path, TextMatch("prefix", f"{path.value}?")]
    if path.kind == "segments":
        stem = path.value.rstrip("/")
        return [TextMatch("exact", stem), TextMatch("prefix", f"{stem}/"), TextMatch("prefix", f"{stem}?")]
    return [path]


def with_counting_copies(routes: Iterable[Route], skipped: Sequence[RouteMatch]) -> Iterator[Route]:
    """Yield each route after its copies. `skipped` has the conditions of the rules before these routes."""
    for route in routes:
        overlapping = (
            each for each in skipped if route.HasField("route") and _may_overlap(each, route.match)
        )
        for conditions in islice(overlapping, MAX_COPIES):
            copy = Route.FromString(route.SerializeToString())
            copy.stat_prefix = names.SKIPPED_RULE_STATS
            copy.match.headers.extend(conditions.headers)
            copy.match.query_parameters.extend(conditions.query_parameters)
            yield copy
        yield route


def _may_overlap(first: RouteMatch, second: RouteMatch) -> bool:
    """Compare the literal paths. A regex has none, so it may overlap with every path."""
    one, other = (
        (each.prefix or each.path or each.path_separated_prefix).lower() for each in (first, second)
    )
    return one.startswith(other) or other.startswith(one)
