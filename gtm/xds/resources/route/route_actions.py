# SPDX-License-Identifier: Apache-2.0
"""Translates one traffic rule into Envoy route matches, actions and header mutations.

If the forwarded authority is not a host of the destination, a header names the service for the next gateway.
"""

from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import replace

from envoy.config.core.v3 import base_pb2
from envoy.config.route.v3 import route_components_pb2 as parts
from envoy.type.matcher.v3 import regex_pb2, string_pb2
from envoy.type.v3 import percent_pb2

from gtm.model.ids import ServiceKey
from gtm.model.traffic import (
    MILLION,
    Destination,
    HeaderChange,
    HeaderOrQueryMatch,
    HttpRoutingRule,
    Match,
    Mirror,
    Redirect,
    Rewrite,
    TextMatch,
)
from gtm.xds.resources import names
from gtm.xds.resources.http_filters import jwt_authn_rbac
from gtm.xds.resources.http_filters.rbac_rewrites import header_option_with_action
from gtm.xds.resources.names import SERVICE_HEADER, SUBSET_HEADER
from gtm.xds.resources.proto import uint32

_Append = base_pb2.HeaderValueOption


def fill_route_match(message: parts.RouteMatch, match: Match) -> None:
    path = match.path or TextMatch("prefix", "/")
    for field in match.headers:
        message.headers.append(header_matcher(field))
    for field in match.query_params:
        message.query_parameters.append(_query_parameter_matcher(field))
    for claim in match.claims:
        matcher = None if claim.value_match.kind == "present" else string_match(claim.value_match)
        message.dynamic_metadata.append(
            jwt_authn_rbac.claim_matcher(claim.claim_path, matcher, invert=claim.invert)
        )
    if match.grpc_only:
        message.grpc.SetInParent()
    if path.kind == "exact":
        message.path = path.value
    elif path.kind == "segments" and path.value.rstrip("/"):
        message.path_separated_prefix = path.value.rstrip("/")
    elif path.kind == "regex":
        message.safe_regex.regex = path.value
    else:
        message.prefix = path.value if path.kind == "prefix" else "/"
    if match.ignore_case:
        message.case_sensitive.value = False


def header_matcher(field: HeaderOrQueryMatch) -> parts.HeaderMatcher:
    message = parts.HeaderMatcher(name=field.name, invert_match=field.invert)
    if field.value_match.kind == "present":
        message.present_match = True
    else:
        message.string_match.CopyFrom(string_match(field.value_match))
        # An inverted condition must also match when the header is missing.
        message.treat_missing_header_as_empty = field.invert
    return message


def authority_matcher(authority_regex: str) -> parts.HeaderMatcher:
    return header_matcher(HeaderOrQueryMatch(":authority", TextMatch("regex", authority_regex)))


def _query_parameter_matcher(parameter_match: HeaderOrQueryMatch) -> parts.QueryParameterMatcher:
    if parameter_match.value_match.kind == "present":
        return parts.QueryParameterMatcher(name=parameter_match.name, present_match=True)
    return parts.QueryParameterMatcher(
        name=parameter_match.name, string_match=string_match(parameter_match.value_match)
    )


def string_match(text: TextMatch) -> string_pb2.StringMatcher:
    """Build a StringMatcher. The kind `present` matches any string."""
    if text.kind == "exact":
        return string_pb2.StringMatcher(exact=text.value)
    if text.kind in {"prefix", "segments"}:
        return string_pb2.StringMatcher(prefix=text.value)
    expression = text.value if text.kind == "regex" else ".*"
    return string_pb2.StringMatcher(safe_regex=regex_pb2.RegexMatcher(regex=expression))


def set_route_destinations(
    route: parts.Route,
    rule: HttpRoutingRule,
    destinations: Sequence[Destination],
    host_owner: ServiceKey | None,
) -> None:
    """Set the route's clusters, mirrors and rewrites. `host_owner` is None for an attached host."""
    action = route.route
    for mirror in rule.mirrors:
        action.request_mirror_policies.append(_mirror(mirror))
    if len(destinations) == 1:
        action.cluster = _egress_cluster_name(destinations[0])
        _set_next_hop_headers(
            route,
            destinations[0],
            needs_service_header=_needs_service_header(rule, destinations[0], host_owner),
        )
    else:
        action.weighted_clusters.SetInParent()
        for target in destinations:
            weighted = action.weighted_clusters.clusters.add(
                name=_egress_cluster_name(target), weight=uint32(target.weight)
            )
            _set_next_hop_headers(
                weighted, target, needs_service_header=_needs_service_header(rule, target, host_owner)
            )
    if rule.rewrite is not None:
        _apply_rewrite(action, rule.rewrite)


def _needs_service_header(
    rule: HttpRoutingRule, destination: Destination, host_owner: ServiceKey | None
) -> bool:
    return destination.service != host_owner or (
        rule.rewrite is not None and rule.rewrite.authority is not None
    )


def _set_next_hop_headers(
    message: parts.Route | parts.WeightedCluster.ClusterWeight,
    destination: Destination,
    *,
    needs_service_header: bool,
) -> None:
    """Add the destination's header mutations, then set or remove the service and subset headers."""
    assert destination.service is not None
    change_headers(message, destination.request_headers, destination.response_headers)
    headers = {
        SERVICE_HEADER: names.internal_host(destination.service) if needs_service_header else "",
        SUBSET_HEADER: names.subset_header_value(destination.subset, destination.port.number),
    }
    for name, value in headers.items():
        if value:
            message.request_headers_to_add.append(header_value_option(name, value))
        else:
            message.request_headers_to_remove.append(name)


def _egress_cluster_name(destination: Destination) -> str:
    assert destination.service is not None
    return names.egress_cluster(destination.service, destination.subset, destination.port.number)


def _mirror(mirror: Mirror) -> parts.RouteAction.RequestMirrorPolicy:
    message = parts.RouteAction.RequestMirrorPolicy(
        cluster=names.egress_cluster(mirror.service, mirror.subset, mirror.port.number),
        runtime_fraction=base_pb2.RuntimeFractionalPercent(
            default_value=parts_per_million(mirror.per_million)
        ),
    )
    headers = {
        SERVICE_HEADER: names.internal_host(mirror.service),
        SUBSET_HEADER: names.subset_header_value(mirror.subset, mirror.port.number),
    }
    for name, value in headers.items():
        if value:
            message.request_headers_mutations.add().append.CopyFrom(header_value_option(name, value))
        else:
            message.request_headers_mutations.add(remove=name)
    return message


def remove_forbidden_mirrors(
    host: parts.VirtualHost, may_mirror: Callable[[ServiceKey, Collection[str]], bool]
) -> None:
    """Remove the request mirrors that `may_mirror` forbids for a route's Envoy clusters."""
    for route in host.routes:
        mirrors, weighted = route.route.request_mirror_policies, route.route.weighted_clusters.clusters
        clusters = [route.route.cluster] if route.route.cluster else [entry.name for entry in weighted]
        for index in reversed(range(len(mirrors))):
            if not may_mirror(names.service_of(mirrors[index].cluster), clusters):
                del mirrors[index]


def _apply_rewrite(action: parts.RouteAction, rewrite: Rewrite) -> None:
    if rewrite.prefix is not None:
        action.prefix_rewrite = rewrite.prefix
    if rewrite.full_path is not None:
        action.regex_rewrite.pattern.regex = r"^[^?]*"
        action.regex_rewrite.substitution = rewrite.full_path.replace("\\", "\\\\")
    if rewrite.regex_and_substitution is not None:
        action.regex_rewrite.pattern.regex, action.regex_rewrite.substitution = rewrite.regex_and_substitution
    if rewrite.authority is not None:
        action.host_rewrite_literal = rewrite.authority


def redirect_actions(redirect: Redirect) -> Iterator[tuple[list[parts.HeaderMatcher], parts.RedirectAction]]:
    """Yield each redirect action with the header matchers that select it.

    Unless a port is set, Envoy keeps the request's port when the scheme changes, and drops it when the host
    changes.
    """
    ports = [(f"{port}", port) for port in redirect.preserved_ports]
    if redirect.use_scheme_port:
        ports.append(("[0-9]+", {"http": 80, "https": 443}[redirect.scheme]))
    for port_pattern, port in ports:
        yield [authority_matcher(f".*:{port_pattern}")], _redirect(replace(redirect, port=port))
    yield [], _redirect(redirect)


def _redirect(redirect: Redirect) -> parts.RedirectAction:
    message = parts.RedirectAction(
        response_code=_CODES[redirect.status_code], host_redirect=redirect.authority
    )
    if redirect.scheme:
        message.scheme_redirect = redirect.scheme
    if redirect.port is not None:
        message.port_redirect = redirect.port
    if redirect.path:
        message.path_redirect = redirect.path
    if redirect.prefix:
        message.prefix_rewrite = redirect.prefix
    if redirect.regex_and_substitution is not None:
        message.regex_rewrite.pattern.regex, message.regex_rewrite.substitution = (
            redirect.regex_and_substitution
        )
    return message


_CODES = {
    301: parts.RedirectAction.MOVED_PERMANENTLY,
    302: parts.RedirectAction.FOUND,
    303: parts.RedirectAction.SEE_OTHER,
    307: parts.RedirectAction.TEMPORARY_REDIRECT,
    308: parts.RedirectAction.PERMANENT_REDIRECT,
}


def change_headers(
    message: parts.Route | parts.WeightedCluster.ClusterWeight,
    request_change: HeaderChange,
    response_change: HeaderChange,
) -> None:
    if request_change:
        message.request_headers_to_add.extend(_header_value_options(request_change))
        message.request_headers_to_remove.extend(request_change.remove)
    if response_change:
        message.response_headers_to_add.extend(_header_value_options(response_change))
        message.response_headers_to_remove.extend(response_change.remove)


def _header_value_options(change: HeaderChange) -> Iterator[base_pb2.HeaderValueOption]:
    for name, value in change.set:
        yield header_value_option(name, value)
    for name, value in change.add:
        yield header_value_option(name, value, _Append.APPEND_IF_EXISTS_OR_ADD)


def header_value_option(
    name: str,
    value_format: str,
    append_action: _Append.HeaderAppendAction.ValueType = _Append.OVERWRITE_IF_EXISTS_OR_ADD,
) -> base_pb2.HeaderValueOption:
    return header_option_with_action(name, value_format, append_action)


def parts_per_million(numerator: int) -> percent_pb2.FractionalPercent:
    return percent_pb2.FractionalPercent(
        numerator=numerator, denominator=percent_pb2.FractionalPercent.MILLION
    )


def request_fraction(numerator: int, denominator: int) -> base_pb2.RuntimeFractionalPercent:
    return base_pb2.RuntimeFractionalPercent(
        default_value=parts_per_million(round(MILLION * numerator / denominator))
    )
