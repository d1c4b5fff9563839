# SPDX-License-Identifier: Apache-2.0
"""Translates the HTTP routes of VirtualServices into routing rules for each service. Pure.

The oldest VirtualService for a host owns it, separately for internal callers and public clients. Translation
never fails: the loader rejects invalid fields, and a rule with an undefined destination returns an error.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import groupby

from gtm.model.document import VirtualService
from gtm.model.document.index import Rank, Ranked, key_by_rank, sort_by_rank
from gtm.model.document.istio.http_route import (
    DestinationPart,
    HttpDestinationPart,
    HttpMatchPart,
    HttpRoutePart,
)
from gtm.model.document.istio.http_route_fields import (
    AbortPart,
    CorsPart,
    FaultPart,
    HeaderOperationsPart,
    PercentPart,
    RedirectPart,
    RetriesPart,
    RewritePart,
    StringMatchPart,
    claim_path,
    grpc_code,
)
from gtm.model.errors import ErrorTrap
from gtm.model.ids import ServiceKey
from gtm.model.traffic import (
    MILLION,
    NO_CHANGE,
    Cors,
    Destination,
    FixedResponse,
    HeaderChange,
    HeaderOrQueryMatch,
    HostRules,
    HttpRoutingRule,
    JwtClaimMatch,
    Match,
    MeshRoute,
    Mirror,
    Redirect,
    Retry,
    Rewrite,
    RouteFaultInjection,
    TextMatch,
    port_match,
)
from gtm.policy.incremental.memo import Memo
from gtm.policy.index.hosts import MESH, SCHEME_PORTS, HostIndex
from gtm.policy.translate.canaries import between_services, http_splits, outline_route
from gtm.policy.translate.virtual_service_owners import VirtualServiceHostOwners, assign_host_owners

_PREFIX = "%PREFIX()%"
_DEFAULT_GRPC_RETRY_ON = ("cancelled", "unavailable")
"""The gRPC statuses that are retried when `retryOn` is unset, as in Istio."""


def host_rules(
    documents: Ranked[VirtualService],
    host_index: HostIndex,
    owners: VirtualServiceHostOwners | None = None,
    memo: Memo | None = None,
) -> Mapping[ServiceKey, tuple[HostRules, ...]]:
    """Return the rules for each service. `documents` are ranked by age, and `owners` is derived from them."""
    ranked = key_by_rank(documents)
    memo = memo or Memo()
    by_service = memo.map_grouped(
        _host_rules_by_service, ranked, host_index, owners or assign_host_owners(ranked, host_index, memo)
    )
    return memo.map_items(_join_by_rank, by_service)


def _join_by_rank(host_rules_by_rank: Mapping[Rank, list[HostRules]]) -> tuple[HostRules, ...]:
    return tuple(group for groups in sort_by_rank(host_rules_by_rank) for group in groups)


def _host_rules_by_service(
    document: VirtualService, host_index: HostIndex, owners: VirtualServiceHostOwners
) -> dict[ServiceKey, list[HostRules]]:
    groups: dict[ServiceKey, list[HostRules]] = {}
    cache: dict[tuple[int, int], tuple[HttpRoutingRule, ...]] = {}

    def rules_of(source: VirtualService, key: ServiceKey) -> tuple[HttpRoutingRule, ...]:
        # A wildcard can match every service, and their rules differ only by the service's first port.
        cache_key = id(source), host_index.ports[key][0]
        if cache_key not in cache:
            cache[cache_key] = translate_virtual_service(source, key, host_index)
        return cache[cache_key]

    if not document.spec.http:
        return groups
    for key, names in matched_services(document, host_index).items():
        with ErrorTrap() as trap:
            for internal_and_public, owned in owners.owned_hosts(document, names).items():
                _, is_public = internal_and_public
                host_groups = owners.group_by_merged(owned) if is_public else [((), owned)]
                for merged, hosts in host_groups:
                    merged_rules = [rule for source in merged for rule in rules_of(source, key)]
                    groups.setdefault(key, []).extend(
                        _host_rule_groups(hosts, internal_and_public, rules_of(document, key), merged_rules)
                    )
        if trap.error:
            groups[key] = [HostRules(hosts=frozenset(), rules=(), failure=trap.error)]
    return groups


def _host_rule_groups(
    hosts: frozenset[str],
    internal_and_public: tuple[bool, bool],
    rules: Sequence[HttpRoutingRule],
    rules_from_newer_resources: Sequence[HttpRoutingRule],
) -> tuple[HostRules, ...]:
    """Group the owner's `rules` for these hosts, adding `rules_from_newer_resources` for public clients."""
    if not rules_from_newer_resources:
        restricted = rules if all(internal_and_public) else _restrict_to_listeners(internal_and_public, rules)
        return (HostRules(hosts=hosts, rules=tuple(restricted)),)
    combined = [piece for rule in (*rules, *rules_from_newer_resources) for piece in _split_catch_all(rule)]
    # As in Istio, catch-all rules come last, whichever VirtualService defines them.
    combined.sort(key=lambda rule: any(map(is_catch_all, rule.matches)))
    public = HostRules(hosts=hosts, rules=tuple(_restrict_to_listeners((False, True), combined)))
    if internal_and_public[0]:
        return public, HostRules(hosts=hosts, rules=tuple(_restrict_to_listeners((True, False), rules)))
    return (public,)


def _split_catch_all(rule: HttpRoutingRule) -> Iterator[HttpRoutingRule]:
    """Split a rule into its specific matches and its catch-all matches."""
    for want_catch_all in (False, True):
        if matches := tuple(match for match in rule.matches if is_catch_all(match) is want_catch_all):
            yield replace(rule, matches=matches)


def is_catch_all(match: Match) -> bool:
    has_no_conditions = replace(match, path=None, on_egress_listener=True, on_public_listener=True) == Match()
    return has_no_conditions and match.path in {None, TextMatch("prefix", "/")}


def _restrict_to_listeners(
    internal_and_public: tuple[bool, bool], rules: Iterable[HttpRoutingRule]
) -> Iterator[HttpRoutingRule]:
    internal, public = internal_and_public
    for rule in rules:
        matches = [
            replace(
                match,
                on_egress_listener=match.on_egress_listener and internal,
                on_public_listener=match.on_public_listener and public,
            )
            for match in rule.matches
        ]
        if remaining := tuple(
            match for match in matches if match.on_egress_listener or match.on_public_listener
        ):
            yield replace(rule, matches=remaining)


def longest_timeouts(
    rules_by_service: Mapping[ServiceKey, Sequence[HostRules]], memo: Memo | None = None
) -> Mapping[ServiceKey, float]:
    """Return the longest route timeout for each destination service. 0 means no timeout."""
    memo = memo or Memo()
    return memo.map_items(_longest_timeout_s, memo.map_grouped(_timeouts, rules_by_service))


def _timeouts(host_rule_groups: Sequence[HostRules]) -> dict[ServiceKey, list[float]]:
    timeouts: dict[ServiceKey, list[float]] = {}
    for rule in (rule for group in host_rule_groups for rule in group.rules):
        for destination in rule.destinations:
            if rule.timeout_s is not None and destination.service is not None:
                timeouts.setdefault(destination.service, []).append(rule.timeout_s)
    return timeouts


def _longest_timeout_s(timeouts_s_by_source_service: Mapping[ServiceKey, list[float]]) -> float:
    timeouts = [timeout_s for values in timeouts_s_by_source_service.values() for timeout_s in values]
    return max(timeouts) if all(timeouts) else 0.0


def matched_services(document: VirtualService, host_index: HostIndex) -> dict[ServiceKey, frozenset[str]]:
    """Return the services that a VirtualService's hosts match, each with its matching authorities."""
    matched: dict[ServiceKey, frozenset[str]] = {}
    for host in document.spec.hosts:
        for key, names in host_index.match_hosts(document, host).items():
            matched[key] = matched.get(key, frozenset()) | names
    return matched


def translate_virtual_service(
    document: VirtualService, service: ServiceKey, host_index: HostIndex
) -> tuple[HttpRoutingRule, ...]:
    """Translate a VirtualService's routes for one of its services. Skip routes that can never match."""
    namespace = document.metadata.namespace or ""
    rules = []
    outlines = [outline_route(route, namespace, host_index) for route in document.spec.http]
    splits = http_splits(outlines)
    for index, route in enumerate(document.spec.http):
        name = f"{document.metadata.name}/{route.name or index}"
        translated = matches_of(route, document.spec.gateways, host_index.ports[service][0])
        has_gateway = [
            bool(match.gateways or document.spec.gateways) for match in route.match or (HttpMatchPart(),)
        ]
        # Each match can list its own gateways. With `mesh` alone, it never sees an external client.
        for is_scoped, group in groupby(zip(has_gateway, translated, strict=True), key=lambda pair: pair[0]):
            if matches := tuple(match for _, match in group if match is not None):
                rule = _rule(name, route, matches, namespace, host_index)
                mesh_route = None if is_scoped else MeshRoute(document.key, frozenset(splits[index]))
                split = between_services(outlines[index], splits[index])
                rules.append(replace(rule, mesh_route=mesh_route, split=split))
    return tuple(rules)


def names_gateway(gateways: Iterable[str]) -> bool:
    """Return whether a `gateways` list has an entry other than `mesh`."""
    return any(name != MESH for name in gateways)


def matches_of(
    route: HttpRoutePart, default_gateway_names: tuple[str, ...], first_service_port: int
) -> tuple[Match | None, ...]:
    """Translate a route's matches. One on the caller's labels or namespace can't match and gives None.

    If the route denies requests, such a match covers every workload instead, so that none gets through.
    """
    matches: list[Match | None] = []
    for match in route.match or (HttpMatchPart(),):
        if not (match.source_labels or match.source_namespace):
            matches.append(_match(match, default_gateway_names, first_service_port))
        elif route.denies_requests:
            matches.append(_match(match, default_gateway_names or (MESH,), first_service_port))
        else:
            matches.append(None)
    if route.redirect is None:
        return tuple(matches)
    redirect = _redirect(route.redirect)
    return tuple(redirect.narrowed(match) if match is not None else None for match in matches)


def _rule(
    name: str, route: HttpRoutePart, matches: tuple[Match, ...], default_namespace: str, host_index: HostIndex
) -> HttpRoutingRule:
    mirrors = [(mirror.destination, mirror.percentage) for mirror in route.mirrors]
    if route.mirror is not None:
        legacy_percentage = (
            PercentPart(value=route.mirror_percent) if route.mirror_percent is not None else None
        )
        mirrors.append((route.mirror, route.mirror_percentage or legacy_percentage))
    response = route.direct_response
    return HttpRoutingRule(
        name=name,
        matches=matches,
        destinations=_destinations(route.route, default_namespace, host_index),
        redirect=_redirect(route.redirect) if route.redirect is not None else None,
        direct_response=FixedResponse(
            status=response.status, body=response.body.bytes or response.body.string
        )
        if response
        else None,
        rewrite=_rewrite(route.rewrite) if route.rewrite is not None else None,
        request_headers=translate_header_operations(route.headers.request),
        response_headers=translate_header_operations(route.headers.response),
        timeout_s=route.timeout,
        retry=_retry(route.retries) if route.retries is not None else None,
        fault=_fault(route.fault) if route.fault is not None else None,
        mirrors=tuple(
            Mirror(
                service=key,
                subset=destination.subset or "",
                port=host_index.port_of(key, destination_port(destination)),
                per_million=parts_per_million(percentage),
            )
            for destination, percentage in mirrors
            if (key := resolve_destination(destination, default_namespace, host_index)) is not None
        ),
        cors=_cors(route.cors_policy) if route.cors_policy is not None else None,
    )


def _match(match: HttpMatchPart, default_gateway_names: tuple[str, ...], first_service_port: int) -> Match:
    pseudo_headers = {":method": match.method, ":scheme": match.scheme, ":authority": match.authority}
    fields = [
        HeaderOrQueryMatch(name, translate_string_match(value))
        for name, value in pseudo_headers.items()
        if value
    ]
    if match.port is not None:
        fields.append(port_match(match.port, is_first=match.port == first_service_port))
    headers = [(name, translate_string_match(value), False) for name, value in match.headers.items()]
    headers += [(name, translate_string_match(value), True) for name, value in match.without_headers.items()]
    fields += [
        HeaderOrQueryMatch(name, text, invert) for name, text, invert in headers if not claim_path(name)
    ]
    effective_gateways = match.gateways or default_gateway_names
    return Match(
        path=translate_string_match(match.uri) if match.uri is not None else None,
        ignore_case=match.ignore_uri_case,
        headers=tuple(fields),
        query_params=tuple(
            HeaderOrQueryMatch(name, translate_string_match(value))
            for name, value in match.query_params.items()
        ),
        claims=tuple(
            JwtClaimMatch(path, text, invert) for name, text, invert in headers if (path := claim_path(name))
        ),
        on_egress_listener=not effective_gateways or MESH in effective_gateways,
        on_public_listener=not effective_gateways or names_gateway(effective_gateways),
    )


def translate_string_match(match: StringMatchPart) -> TextMatch:
    if match.exact is not None:
        return TextMatch("exact", match.exact)
    if match.prefix is not None:
        return TextMatch("prefix", match.prefix)
    return TextMatch("regex", match.regex) if match.regex is not None else TextMatch("present")


def _destinations(
    targets: Sequence[HttpDestinationPart], default_namespace: str, host_index: HostIndex
) -> tuple[Destination, ...]:
    return tuple(
        Destination(
            service=(key := resolve_destination(target.destination, default_namespace, host_index)),
            subset=target.destination.subset or "",
            port=host_index.port_of(key, destination_port(target.destination)),
            # A single destination gets all traffic, whatever its weight. Among several, weight 0 gets none.
            weight=target.weight if len(targets) > 1 else 1,
            request_headers=translate_header_operations(target.headers.request),
            response_headers=translate_header_operations(target.headers.response),
        )
        for target in targets
        if target.weight or len(targets) == 1
    )


def resolve_destination(
    destination: DestinationPart, default_namespace: str, host_index: HostIndex
) -> ServiceKey | None:
    """Return a destination's service, or None if the service or the subset is undefined."""
    key = host_index.find(destination.host, default_namespace)
    if key is None or (destination.subset and destination.subset not in host_index.subsets.get(key, ())):
        return None
    return key


def destination_port(destination: DestinationPart) -> int | None:
    return destination.port.number if destination.port is not None else None


def translate_header_operations(operations: HeaderOperationsPart) -> HeaderChange:
    """Translate header operations, sorted by header name."""
    if not (operations.add or operations.set or operations.remove):
        return NO_CHANGE
    return HeaderChange(
        add=tuple(sorted(operations.add.items())),
        set=tuple(sorted(operations.set.items())),
        remove=operations.remove,
    )


def parts_per_million(percentage: PercentPart | None, default_percent: float = 100) -> int:
    return round((default_percent if percentage is None else percentage.value) * MILLION / 100)


def _redirect(redirect: RedirectPart) -> Redirect:
    port = redirect.port
    if port is None and redirect.derive_port == "FROM_PROTOCOL_DEFAULT" and redirect.scheme is not None:
        port = SCHEME_PORTS[redirect.scheme]
    replaces_path = not redirect.uri.startswith(_PREFIX)
    return Redirect(
        status_code=redirect.redirect_code,
        scheme=redirect.scheme or "",
        authority=redirect.authority or "",
        port=port,
        path=redirect.uri if replaces_path else "",
        prefix=redirect.prefix_rewrite if replaces_path else redirect.uri.removeprefix(_PREFIX),
    )


def _rewrite(rewrite: RewritePart) -> Rewrite:
    expression = rewrite.uri_regex_rewrite
    return Rewrite(
        prefix=rewrite.uri or None,
        regex_and_substitution=(expression.match, expression.rewrite) if expression is not None else None,
        authority=rewrite.authority,
    )


def _retry(retries: RetriesPart) -> Retry:
    words = [word.strip() for word in retries.retry_on.split(",") if word.strip()]
    return Retry(
        max_retries=retries.attempts or 0,
        per_try_timeout_s=retries.per_try_timeout,
        conditions=tuple(word for word in words if not word.isdigit()),
        extra_conditions=() if words else _DEFAULT_GRPC_RETRY_ON,
        status_codes=tuple(int(word) for word in words if word.isdigit()),
        backoff_s=retries.backoff,
    )


def _fault(fault: FaultPart) -> RouteFaultInjection:
    delay = fault.delay
    abort = fault.abort or AbortPart(http_status=503)
    return RouteFaultInjection(
        delay_s=delay.fixed_delay if delay is not None else 0.0,
        delay_per_million=parts_per_million(delay.percentage, delay.percent or 0) if delay is not None else 0,
        abort_status=abort.http_status if fault.abort is not None else None,
        abort_grpc_status=grpc_code(abort.grpc_status) if abort.grpc_status is not None else None,
        abort_per_million=parts_per_million(abort.percentage, 0),
    )


def _cors(cors: CorsPart) -> Cors:
    legacy_origins = [
        TextMatch("regex", ".*") if origin == "*" else TextMatch("exact", origin)
        for origin in cors.allow_origin
    ]
    return Cors(
        origins=(*(translate_string_match(origin) for origin in cors.allow_origins), *legacy_origins),
        methods=cors.allow_methods,
        allowed_headers=cors.allow_headers,
        exposed_headers=cors.expose_headers,
        max_age_s=cors.max_age,
        allow_credentials=cors.allow_credentials,
        forward_unmatched_preflights={"FORWARD": True, "IGNORE": False}.get(cors.unmatched_preflights),
    )
