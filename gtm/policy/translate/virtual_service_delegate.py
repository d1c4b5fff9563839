# SPDX-License-Identifier: Apache-2.0
"""Merges the routes of delegate VirtualServices into their root VirtualService. Pure.

Follows https://istio.io/latest/docs/reference/config/networking/virtual-service/#Delegate: a delegate has no
hosts and can't delegate further, and each of its matches must be a subset of a root match. A route that
breaks these rules is dropped and reported.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from gtm.model.document import VirtualService
from gtm.model.document.istio.http_route import DestinationPart, HttpMatchPart, HttpRoutePart
from gtm.model.document.istio.http_route_fields import HeadersPart, StringMatchPart
from gtm.policy.finding import Finding, Severity, finding_on

VirtualServiceAndRouteIndex = tuple[VirtualService, int]
"""The VirtualService that defines a route, and the route's index in it."""
_STRING_MATCH_FIELDS = ("uri", "scheme", "method", "authority")
_MAPS = ("headers", "without_headers", "query_params")
_INHERITED = ("rewrite", "timeout", "retries", "fault", "cors_policy")
_MIRRORING = ("mirror", "mirror_percentage", "mirror_percent", "mirrors")


@dataclass(frozen=True, slots=True)
class MergedVirtualService:
    """A VirtualService with its delegates' routes merged in, and the origin of each route."""

    document: VirtualService
    route_origins: tuple[VirtualServiceAndRouteIndex, ...]


def merge_all_delegates(documents: Sequence[VirtualService]) -> list[MergedVirtualService]:
    """Return the VirtualServices that have hosts, in order, with delegating routes expanded in place."""
    delegates = index_delegates(documents)
    return [merge_delegates(document, delegates) for document in documents if document.spec.hosts]


def merge_delegates(
    document: VirtualService, delegates: Mapping[tuple[str, str], VirtualService]
) -> MergedVirtualService:
    """Expand the delegating routes of one VirtualService in place."""
    if all(route.delegate is None for route in document.spec.http):
        return MergedVirtualService(
            document, tuple((document, index) for index in range(len(document.spec.http)))
        )
    routes: list[HttpRoutePart] = []
    origins: list[VirtualServiceAndRouteIndex] = []
    for index, route in enumerate(document.spec.http):
        merged = list(_routes(document, index, route, delegates))
        routes += [merged_route for merged_route, _ in merged]
        origins += [origin for _, origin in merged]
    spec = document.spec.model_copy(update={"http": tuple(routes)})
    return MergedVirtualService(document.model_copy(update={"spec": spec}), tuple(origins))


def check_delegates(documents: Sequence[VirtualService]) -> Iterator[Finding]:
    """Report missing, unused and nested delegates, and delegate routes that are wider than their root."""
    delegates = index_delegates(documents)
    referenced: set[tuple[str, str]] = set()
    for document in documents:
        for index, route in enumerate(document.spec.http):
            if route.delegate is None:
                continue
            path = f"spec.http[{index}].delegate"
            name = _delegate_key(document, route)
            delegate = delegates.get(name)
            if not document.spec.hosts:
                message = "a delegate can't delegate, so this route is ignored"
                yield finding_on(Severity.ERROR, document, path, message, "define the routes here")
                continue
            referenced.add(name)
            if delegate is None:
                message = (
                    f"there is no VirtualService {'/'.join(name)} without hosts, so this route is ignored"
                )
                hint = "apply the delegate, and give it no hosts"
                yield finding_on(Severity.WARNING, document, path, message, hint)
                continue
            for number, child in enumerate(delegate.spec.http):
                if child.delegate is None and _merge_matches(route.match, child.match) is None:
                    message = f"is not a subset of route {index} of {document.key}, so it is ignored there"
                    match_path = f"spec.http[{number}].match"
                    hint = "match a subset of the root route"
                    yield finding_on(Severity.ERROR, delegate, match_path, message, hint)
    for name, document in delegates.items():
        if name not in referenced:
            message = "has no effect, because it has no hosts and no VirtualService delegates to it"
            hint = "add hosts, or delegate to it"
            yield finding_on(Severity.WARNING, document, "spec.hosts", message, hint)


def index_delegates(documents: Iterable[VirtualService]) -> Mapping[tuple[str, str], VirtualService]:
    """Return the VirtualServices without hosts, by namespace and name."""
    return {
        (document.metadata.namespace or "", document.metadata.name): document
        for document in documents
        if not document.spec.hosts
    }


def _delegate_key(document: VirtualService, route: HttpRoutePart) -> tuple[str, str]:
    assert route.delegate is not None
    return route.delegate.namespace or document.metadata.namespace or "", route.delegate.name


def _routes(
    root: VirtualService,
    route_index: int,
    route: HttpRoutePart,
    delegates: Mapping[tuple[str, str], VirtualService],
) -> Iterator[tuple[HttpRoutePart, VirtualServiceAndRouteIndex]]:
    if route.delegate is None:
        yield route, (root, route_index)
        return
    delegate = delegates.get(_delegate_key(root, route))
    if delegate is None:
        return
    for number, child in enumerate(delegate.spec.http):
        match = _merge_matches(route.match, child.match)
        if match is not None and child.delegate is None:
            yield _merge_route(route, child, match, delegate.metadata.namespace or ""), (delegate, number)


def _merge_route(
    root: HttpRoutePart,
    child: HttpRoutePart,
    merged_matches: tuple[HttpMatchPart, ...],
    delegate_namespace: str,
) -> HttpRoutePart:
    """Return the delegate's route, with unset fields inherited from the root route."""
    changes: dict[str, object] = {
        "match": merged_matches,
        "name": "-".join(name for name in (root.name, child.name) if name),
    }
    changes |= {name: getattr(root, name) for name in _INHERITED if getattr(child, name) is None}
    if child.redirect is not None:
        del changes["rewrite"]
    if child.mirror is None and not child.mirrors:
        changes |= {name: getattr(root, name) for name in _MIRRORING}
    else:
        changes["mirror"] = (
            _qualify_host(child.mirror, delegate_namespace) if child.mirror is not None else None
        )
        changes["mirrors"] = tuple(
            mirror.model_copy(update={"destination": _qualify_host(mirror.destination, delegate_namespace)})
            for mirror in child.mirrors
        )
    if child.headers == HeadersPart():
        changes["headers"] = root.headers
    changes["route"] = tuple(
        target.model_copy(update={"destination": _qualify_host(target.destination, delegate_namespace)})
        for target in child.route
    )
    return child.model_copy(update=changes)


def _qualify_host(destination: DestinationPart, namespace: str) -> DestinationPart:
    """Qualify a short host name with the namespace in which it was written."""
    if "." in destination.host:
        return destination
    return destination.model_copy(update={"host": f"{destination.host}.{namespace}"})


def _merge_matches(
    root_matches: tuple[HttpMatchPart, ...], delegate_matches: tuple[HttpMatchPart, ...]
) -> tuple[HttpMatchPart, ...] | None:
    """Combine each delegate match with every root match that covers it. Return None if one is not covered."""
    if not root_matches or not delegate_matches:
        return delegate_matches or root_matches
    matches: list[HttpMatchPart] = []
    for child in delegate_matches:
        merged = [_merge_match(root, child) for root in root_matches if _is_narrower(child, root)]
        if not merged:
            return None
        matches += merged
    return tuple(matches)


def _merge_match(root: HttpMatchPart, child: HttpMatchPart) -> HttpMatchPart:
    changes: dict[str, object] = {
        name: getattr(root, name)
        for name in (*_STRING_MATCH_FIELDS, "port", "gateways", "source_namespace")
        if not getattr(child, name)
    }
    if child.uri is None:
        changes["ignore_uri_case"] = root.ignore_uri_case
    for name in (*_MAPS, "source_labels"):
        changes[name] = {**getattr(root, name), **getattr(child, name)}
    return child.model_copy(update=changes)


def _is_narrower(child: HttpMatchPart, root: HttpMatchPart) -> bool:
    string_match_pairs = [(getattr(root, name), getattr(child, name)) for name in _STRING_MATCH_FIELDS]
    for name in _MAPS:
        wide = getattr(root, name)
        string_match_pairs += [(wide.get(key), text) for key, text in getattr(child, name).items()]
    return (
        all(_covers(wide, narrow) for wide, narrow in string_match_pairs)
        and (child.uri is None or root.uri is None or root.ignore_uri_case == child.ignore_uri_case)
        and (root.port is None or child.port in {None, root.port})
        and (not root.source_namespace or child.source_namespace in {"", root.source_namespace})
        and all(root.source_labels.get(key, value) == value for key, value in child.source_labels.items())
        and (not root.gateways or set(child.gateways) <= set(root.gateways))
    )


def _covers(wide: StringMatchPart | None, narrow: StringMatchPart | None) -> bool:
    """Return whether `wide` provably covers `narrow`. A regex covers only an identical regex."""
    if wide is None or narrow is None or wide in (narrow, StringMatchPart()):
        return True
    if wide.prefix is not None:
        return (narrow.exact or narrow.prefix or "").startswith(wide.prefix)
    return False
