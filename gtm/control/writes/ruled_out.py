# SPDX-License-Identifier: Apache-2.0
"""Finds the failures that an edit cannot cause, so that a scanner's are not blamed on it. Pure.

Invariant: an outcome is ruled out only by a proof. An edit that this module does not know can cause any.
"""

from collections.abc import Iterator, Sequence

from gtm.model.change_samples import Outcome
from gtm.model.document import Document, GlobalService, VirtualService
from gtm.model.document.istio.http_route import HttpMatchPart, HttpRoutePart
from gtm.model.document_base import Part

_LIMITS = {"rate_limits", "adaptive_concurrency", "timeouts", "stream_window_mib"}
_BALANCING = {"routing", "capacity", "dns", "retry_budget", "health_check", "health_checks", "minimum_checks"}


def changed_fields(old: Part, new: Part) -> set[str]:
    return {name for name in type(new).model_fields if getattr(old, name) != getattr(new, name)}


def ruled_out(old: Document | None, new: Document) -> Iterator[Outcome]:
    """Yield the outcomes that replacing `old` with `new` cannot give to a call that succeeded before."""
    if isinstance(old, GlobalService) and isinstance(new, GlobalService):
        fields = changed_fields(old.spec, new.spec)
        if fields <= _LIMITS | _BALANCING:
            yield from (Outcome.UNROUTED, Outcome.DENIED)
        if fields <= _LIMITS:
            yield Outcome.BACKEND
        if fields <= {"rate_limits"}:
            yield Outcome.REJECTED  # Envoy flags a rate limit's response, whatever its status.
    elif isinstance(new, VirtualService) and new.spec.http and not (new.spec.tcp or new.spec.tls):
        if old is None:
            yield from _ruled_out_by_rules(new.spec.hosts, (), new.spec.http)
        elif isinstance(old, VirtualService) and changed_fields(old.spec, new.spec) <= {"http"}:
            yield from _ruled_out_by_rules(new.spec.hosts, old.spec.http, new.spec.http)


def _ruled_out_by_rules(
    hosts: Sequence[str], old: Sequence[HttpRoutePart], new: Sequence[HttpRoutePart]
) -> Iterator[Outcome]:
    """Without rules, a host sends every call to its own service.

    A call that follows a redirect is a new call. gtm.incidents.change_verdict checks that those succeed.
    """
    rules = [*old, *new]
    if any(rule.delegate for rule in rules):
        return
    matches = [match for rule in new for match in rule.match]
    keeps_matches = old and all(rule.match and all(each in matches for each in rule.match) for rule in old)
    has_redirect = any(rule.redirect for rule in new)
    if (keeps_matches and not has_redirect) or any(not rule.match for rule in new):
        yield Outcome.UNROUTED
    if len(hosts) == 1 and all(_ends_redirects(new, rule) for rule in new if rule.redirect):
        yield Outcome.REDIRECTED
        rules = [*old, *(rule for rule in new if not rule.redirect)]
    destinations = [each.destination for rule in rules for each in rule.route]
    names = {(each.host, each.port) for each in destinations} | {(host, None) for host in hosts if not old}
    if len(names) != 1 or not all(rule.route for rule in rules):
        return
    if not has_redirect:
        yield Outcome.DENIED
    retries = [rule.retries for rule in rules] + ([] if old else [None])
    is_uniform = all(each == retries[0] for each in retries) and not any(each.subset for each in destinations)
    if is_uniform and not any(map(_alters_requests, rules)):
        yield Outcome.BACKEND


def _alters_requests(rule: HttpRoutePart) -> bool:
    all_headers = (rule.headers, *(each.headers for each in rule.route))
    edits = (headers.request for headers in all_headers if headers)
    return rule.rewrite is not None or any(each != type(each)() for each in edits)


def _ends_redirects(rules: Sequence[HttpRoutePart], rule: HttpRoutePart) -> bool:
    """Return whether a rule redirects to a fixed path of its own host, which no rule redirects again."""
    redirect = rule.redirect
    if not (redirect and redirect.uri) or redirect.authority or redirect.port or redirect.scheme:
        return False
    matches = [match for each in rules if each.redirect for match in each.match or (HttpMatchPart(),)]
    return not any(_may_match(match, redirect.uri) for match in matches)


def _may_match(match: HttpMatchPart, path: str) -> bool:
    if match.uri is None or not (start := match.uri.exact or match.uri.prefix):
        return True
    return path.lower().startswith(start.lower())
