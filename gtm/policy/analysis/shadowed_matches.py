# SPDX-License-Identifier: Apache-2.0
"""Detects route matches that an earlier match shadows. Pure.

It finds only cases that are evident from the text: a shorter prefix, a regex that is a literal followed by
`.*`, or a header presence match. It never runs a regex, so a slow regex can't stall it, and the cost of a
match doesn't grow with the number of earlier matches.
"""

import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from functools import lru_cache
from itertools import combinations

from gtm.model.traffic import HeaderOrQueryMatch, Match, TextMatch

_MAX_CONDITIONS = 6
"""Above this many conditions, only earlier matches with all of them or at most two of them are found."""
_MAX_COMPARED_SETS = 50
"""The most earlier condition sets on the same headers that are compared one by one."""
_REGEX_METACHARACTERS = frozenset("\\.^$|?*+()[]{}")
NonPathRouteConditions = frozenset[tuple[str, HeaderOrQueryMatch]]


@dataclass(slots=True)
class _SeenPathMatches:
    """The paths seen under one set of conditions, each with the location of its first use."""

    location_by_exact_path: dict[str, str] = field(default_factory=dict)
    location_by_prefix: dict[str, str] = field(default_factory=dict)
    prefix_lengths: set[int] = field(default_factory=set)
    location_by_match_kind_and_value: dict[tuple[str, str], str] = field(default_factory=dict)

    def add(self, path: TextMatch, manifest_location: str) -> None:
        kind, value = _under_approximate(path)
        if kind == "segments":
            value = value.rstrip("/")
            self.location_by_match_kind_and_value.setdefault((kind, value), manifest_location)
            self.location_by_exact_path.setdefault(value, manifest_location)
            kind, value = "prefix", f"{value}/"
        if kind == "prefix":
            self.location_by_prefix.setdefault(value, manifest_location)
            self.prefix_lengths.add(len(value))
        else:
            self.location_by_match_kind_and_value.setdefault((kind, value), manifest_location)
            if kind == "exact":
                self.location_by_exact_path.setdefault(value, manifest_location)

    def covers(self, path: TextMatch) -> str:
        """Return the location of a path that covers `path`, or '' if there is none."""
        key = (path.kind, path.value.rstrip("/") if path.kind == "segments" else path.value)
        if key in self.location_by_match_kind_and_value:
            return self.location_by_match_kind_and_value[key]
        kind, value = _over_approximate(path)
        if kind == "exact" and value in self.location_by_exact_path:
            return self.location_by_exact_path[value]
        candidates = (value[:size] for size in sorted(self.prefix_lengths) if size <= len(value))
        return next(
            (self.location_by_prefix[prefix] for prefix in candidates if prefix in self.location_by_prefix),
            "",
        )


class MatchIndex:
    """An index of the matches added so far."""

    def __init__(self) -> None:
        self._paths: dict[tuple[NonPathRouteConditions, bool], _SeenPathMatches] = {}
        self._inexact_sets: dict[frozenset[tuple[str, str]], dict[NonPathRouteConditions, None]] = {}

    def add(self, match: Match, manifest_location: str) -> None:
        """Add a match. `manifest_location` is its location in the manifest."""
        conditions = _conditions(match)
        ignore_case = _ignores_case(match)
        paths = self._paths.setdefault((conditions, ignore_case), _SeenPathMatches())
        paths.add(_case_folded(match, lowercase_path=ignore_case), manifest_location)
        if any(condition.value_match.kind != "exact" for _, condition in conditions):
            similar = self._inexact_sets.setdefault(_condition_kinds_and_names(conditions), {})
            if len(similar) < _MAX_COMPARED_SETS:
                similar[conditions] = None

    def covers(self, match: Match) -> str:
        """Return the location of an earlier match that shadows this one, or '' if there is none."""
        match_conditions = _conditions(match)
        for conditions in self._implied_sets(match_conditions):
            for ignore_case in (True, False):
                paths = self._paths.get((conditions, ignore_case))
                if paths is None or (_ignores_case(match) and not ignore_case):
                    continue
                location = paths.covers(_case_folded(match, lowercase_path=ignore_case))
                if location:
                    return location
        return ""

    def _implied_sets(self, conditions: NonPathRouteConditions) -> Iterator[NonPathRouteConditions]:
        """Yield the condition sets that are true whenever `conditions` is true."""
        for subset in _condition_subsets(conditions):
            yield subset
            for earlier in self._inexact_sets.get(_condition_kinds_and_names(subset), ()):
                if earlier != subset and all(
                    any(_implies(condition, required) for condition in subset) for required in earlier
                ):
                    yield earlier


def _conditions(match: Match) -> NonPathRouteConditions:
    """Return a match's conditions other than the path. An excluded listener is also a condition."""
    applies_by_listener = {"egress": match.on_egress_listener, "public": match.on_public_listener}
    excluded_listeners = [
        HeaderOrQueryMatch(name, TextMatch("present"))
        for name, applies in applies_by_listener.items()
        if not applies
    ]
    return frozenset(
        [
            *(("header", header) for header in match.headers),
            *(("query", query) for query in match.query_params),
            *(
                ("claim", HeaderOrQueryMatch(str(claim.claim_path), claim.value_match, claim.invert))
                for claim in match.claims
            ),
            *(("not at", listener) for listener in excluded_listeners),
            *([("grpc", HeaderOrQueryMatch("grpc", TextMatch("present")))] if match.grpc_only else []),
            *(
                [("ports", HeaderOrQueryMatch(str(sorted(match.called_service_ports)), TextMatch("present")))]
                if match.called_service_ports
                else []
            ),
        ]
    )


def _condition_kinds_and_names(conditions: NonPathRouteConditions) -> frozenset[tuple[str, str]]:
    return frozenset((kind, condition.name) for kind, condition in conditions)


def _condition_subsets(conditions: NonPathRouteConditions) -> Iterator[NonPathRouteConditions]:
    """Yield subsets of the conditions, starting with the empty set."""
    sizes = range(len(conditions) + 1) if len(conditions) <= _MAX_CONDITIONS else (0, 1, 2, len(conditions))
    for size in sizes:
        yield from (frozenset(combination) for combination in combinations(conditions, size))


def _implies(premise: tuple[str, HeaderOrQueryMatch], conclusion: tuple[str, HeaderOrQueryMatch]) -> bool:
    if premise == conclusion:
        return True
    kind, narrow = premise
    wide_kind, wide = conclusion
    if (kind, narrow.name) != (wide_kind, wide.name) or narrow.invert or wide.invert:
        return False
    if wide.value_match.kind == "present":
        return True
    narrow_match, narrow_value = _over_approximate(narrow.value_match)
    wide_match, wide_value = _under_approximate(wide.value_match)
    if wide_match == "prefix":
        return narrow_value.startswith(wide_value)
    return narrow_match == wide_match == "exact" and narrow_value == wide_value


def _ignores_case(match: Match) -> bool:
    """Return whether a path match ignores case. A regex sets that with its own flags."""
    return match.ignore_case and match.path is not None and match.path.kind != "regex"


def _case_folded(match: Match, *, lowercase_path: bool) -> TextMatch:
    path = match.path or TextMatch("prefix", "")
    if lowercase_path and path.kind != "regex":
        return TextMatch(path.kind, path.value.lower())
    return path


@lru_cache(maxsize=1 << 14)
def _under_approximate(text_match: TextMatch) -> tuple[str, str]:
    """Return a simple match that accepts a subset of what `text_match` accepts, or else the regex itself."""
    if text_match.kind == "regex":
        body = text_match.value.removeprefix("^").removesuffix("$")
        if body.endswith(".*") and not body.endswith("\\.*"):
            literal = _regex_literal(body[:-2])
            return ("prefix", literal) if literal is not None else ("regex", text_match.value)
        literal = _regex_literal(body)
        return ("exact", literal) if literal is not None else ("regex", text_match.value)
    return text_match.kind, text_match.value


@lru_cache(maxsize=1 << 14)
def _over_approximate(text_match: TextMatch) -> tuple[str, str]:
    """Return a simple match that accepts all that `text_match` accepts, such as a regex's literal prefix."""
    if text_match.kind != "regex":
        return text_match.kind if text_match.kind == "exact" else "prefix", text_match.value
    kind, value = _under_approximate(text_match)
    if kind != "regex":
        return kind, value
    if "|" in text_match.value:
        return "prefix", ""
    letters: list[str] = []
    for letter in text_match.value.removeprefix("^"):
        if letter in _REGEX_METACHARACTERS:
            # A quantifier applies to the preceding character.
            return "prefix", "".join(letters[:-1] if letter in "?*{" else letters)
        letters.append(letter)
    return "prefix", "".join(letters)


def _regex_literal(expression: str) -> str | None:
    """Return the only string that a regex matches, or None if it can match several."""
    text = re.sub(r"\\([^A-Za-z0-9])|\[([.])\]", lambda match: "\0" + (match[1] or match[2]), expression)
    unescaped = re.sub("\0.", "", text, flags=re.DOTALL)
    return None if _REGEX_METACHARACTERS & set(unescaped) else text.replace("\0", "")
