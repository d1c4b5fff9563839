# SPDX-License-Identifier: Apache-2.0
"""Makes the rules that respond with an error hold for every spelling of a request. Pure.

Such a rule matches in any reading (gtm.model.spellings). An earlier rule that forwards is an exemption from
it, so a copy of the error rule goes in front and takes the requests that are exempt only in some readings.
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace

from gtm.model.spellings import headers
from gtm.model.traffic import ANY_HOST, HeaderOrQueryMatch, HttpRoutingRule, Match, port_match

type RuleMatch = tuple[HttpRoutingRule, Match, int]
"""A rule, one of its matches, and the number of skipped rules before it."""


def for_every_spelling(entries: list[RuleMatch], service_port: int) -> list[RuleMatch]:
    """Return a host's ordered matches, widened. They stay as they are if no rule responds with an error."""
    wide = {
        index: _in_any_reading(match, service_port)
        for index, (rule, match, _) in enumerate(entries)
        if rule.responds_with_error
    }
    if not wide:
        return entries
    result: list[RuleMatch] = []
    denies_dot_segments = False
    for index, (rule, match, skipped_count) in enumerate(entries):
        if index in wide:
            result += [(rule, each, skipped_count) for each in wide[index]]
            continue
        doubts = _doubts(match) if rule.redirect is None and rule.direct_response is None else []
        for later in (later for later in wide if later > index and doubts):
            error_rule, error_match, _ = entries[later]
            # Dot segments can lead to any path, so the first exemption rejects them for all.
            copies = [] if denies_dot_segments else list(_for_dot_segments(wide[later], doubts))
            if _may_overlap(match, error_match):
                copies += _for_doubts(wide[later], match, doubts)
            result += [(error_rule, copy, 0) for copy in copies]
        denies_dot_segments |= headers.DOT_SEGMENT in doubts
        result.append((rule, match, skipped_count))
    return result


def _conditions(match: Match) -> list[HeaderOrQueryMatch]:
    return [*([HeaderOrQueryMatch(headers.PATH, match.path)] if match.path else []), *match.headers]


def _in_any_reading(match: Match, service_port: int) -> list[Match]:
    # The first port gets every authority that names no other port, whatever follows the colon.
    conditions = [each for each in _conditions(match) if each != port_match(service_port, is_first=True)]
    ports = tuple(
        each
        for each in conditions
        if each.name == headers.AUTHORITY and each.value_match.value.startswith(ANY_HOST)
    )
    return [
        replace(match, path=None, ignore_case=False, headers=(*alternative, *ports))
        for alternative in headers.in_any_reading(each for each in conditions if each not in ports)
    ]


def _doubts(match: Match) -> list[HeaderOrQueryMatch]:
    return [doubt for condition in _conditions(match) for doubt in headers.doubts(condition)]


def _for_dot_segments(errors: Sequence[Match], doubts: Sequence[HeaderOrQueryMatch]) -> Iterator[Match]:
    for error in errors if headers.DOT_SEGMENT in doubts else ():
        others = (each for each in error.headers if each.name != headers.PATH)
        yield replace(error, headers=(headers.DOT_SEGMENT, *others))


def _for_doubts(
    errors: Sequence[Match], exemption: Match, doubts: Sequence[HeaderOrQueryMatch]
) -> list[Match]:
    return [
        replace(
            exemption,
            headers=(doubt, *exemption.headers, *error.headers),
            query_params=(*exemption.query_params, *error.query_params),
            claims=(*exemption.claims, *error.claims),
            grpc_only=exemption.grpc_only or error.grpc_only,
        )
        for doubt in doubts
        if doubt != headers.DOT_SEGMENT
        for error in errors
    ]


def _may_overlap(first: Match, second: Match) -> bool:
    """Compare the literal paths. A regex has none, so it may overlap with every path."""
    one, other = (
        each.path.value.lower() if each.path and each.path.kind != "regex" else "" for each in (first, second)
    )
    return one.startswith(other) or other.startswith(one)
