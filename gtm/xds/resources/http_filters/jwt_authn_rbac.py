# SPDX-License-Identifier: Apache-2.0
"""Builds the jwt_authn and RBAC filters that enforce RequestAuthentications and AuthorizationPolicies.

The rules are in per-route config, so changing an AuthorizationPolicy drains no listener. Envoy accepts JWT
providers only in a filter, so there is one for each set of RequestAuthentications in use. For gateways, the
agent moves them to ECDS (gtm.xds.resources.http_filters.jwt_discovery).
"""

import re
from collections.abc import Iterable, Sequence
from functools import lru_cache
from ipaddress import ip_network

from envoy.config.cluster.v3 import cluster_pb2
from envoy.config.core.v3 import address_pb2
from envoy.config.rbac.v3 import rbac_pb2 as action_pb2
from envoy.config.route.v3 import route_components_pb2
from envoy.extensions.filters.http.jwt_authn.v3 import config_pb2 as jwt_pb2
from envoy.extensions.filters.http.rbac.v3 import rbac_pb2
from envoy.extensions.filters.network.http_connection_manager.v3 import http_connection_manager_pb2 as hcm_pb2
from envoy.extensions.filters.network.rbac.v3 import rbac_pb2 as network_rbac_pb2
from envoy.extensions.matching.common_inputs.network.v3 import network_inputs_pb2
from envoy.extensions.matching.common_inputs.ssl.v3 import ssl_inputs_pb2
from envoy.extensions.matching.input_matchers.ip.v3 import ip_pb2
from envoy.extensions.matching.input_matchers.metadata.v3 import metadata_pb2
from envoy.type.matcher.v3 import http_inputs_pb2, string_pb2, value_pb2
from envoy.type.matcher.v3 import metadata_pb2 as envoy_metadata_pb2
from google.protobuf import any_pb2, empty_pb2
from google.protobuf.message import Message
from xds.core.v3 import extension_pb2
from xds.type.matcher.v3 import matcher_pb2
from xds.type.matcher.v3 import string_pb2 as xds_string_pb2

from gtm.model.caller_checks import for_plaintext
from gtm.model.document.istio.traffic_policy import ClientTlsPart
from gtm.model.joint_security import issuer_sets
from gtm.model.security import (
    ALWAYS,
    NEVER,
    AccessCondition,
    AccessPolicy,
    All,
    AttributeMatch,
    JwtIssuer,
    Not,
    RequestAttribute,
    ServiceSecurity,
)
from gtm.model.spellings.paths import QUERY
from gtm.xds.resource import CLUSTER, Resource, make_resource
from gtm.xds.resources import names
from gtm.xds.resources.http_filters import peer_rbac, rbac_rewrites, token_removal
from gtm.xds.resources.http_filters.rbac_rewrites import RequestRewrite, RouteOrWeightedCluster
from gtm.xds.resources.proto import pack, pack_into, proto_duration, set_endpoints
from gtm.xds.resources.tls import transport_socket

JWT_FILTER = "gtm.jwt"
ACCESS_FILTER = "gtm.access"
"""Filter names and per-route config keys. A JWT filter's name also lists its RequestAuthentications."""
PLAINTEXT_FILTER = f"{ACCESS_FILTER}.plaintext"
"""The RBAC filter for plaintext callers. It denies every request unless a route overrides it."""

_REQUIREMENT = "sound"
_AUDIT = "audit_"
_METADATA = "envoy.filters.http.jwt_authn"
_PAYLOAD = "token"
_Predicate = matcher_pb2.Matcher.MatcherList.Predicate
_UNRESTRICTED = pack(rbac_pb2.RBACPerRoute())
_ADDRESSES = (RequestAttribute.PEER_ADDRESS, RequestAttribute.CLIENT_ADDRESS)
_CALLER_KEYS = {RequestAttribute.WORKLOAD: names.WORKLOAD_KEY, RequestAttribute.GATEWAY: names.GATEWAY_KEY}
_ALLOW, _DENY = action_pb2.RBAC.ALLOW, action_pb2.RBAC.DENY


def build_auth_filters(
    jwt_policies: Iterable[ServiceSecurity], *, is_last_hop: bool
) -> list[hcm_pb2.HttpFilter]:
    """Build the JWT and RBAC filters. The last hop neither rewrites requests nor routes by claims."""
    jwt_policies = tuple(jwt_policies)
    # Envoy takes the stat prefix from the listener's config, not from the virtual host's.
    access = rbac_pb2.RBAC(shadow_rules_stat_prefix=_AUDIT)
    return [
        *_jwt_filters(jwt_policies, is_last_hop=is_last_hop),
        *([] if is_last_hop else rbac_rewrites.build_rewrite_filters()),
        hcm_pb2.HttpFilter(name=ACCESS_FILTER, typed_config=pack(access)),
        *token_removal.build_removal_filters(_public_cookie_issuers(jwt_policies)),
    ]


def _ends_at_public_listener(issuer: JwtIssuer, others: Iterable[JwtIssuer]) -> bool:
    """Return whether the public listener removes an issuer's tokens, because no service validates them."""
    return (
        issuer.public_listener_only
        and not issuer.forward_token
        and all(other.public_listener_only or other.issuer != issuer.issuer for other in others)
    )


def _public_cookie_issuers(jwt_policies: Iterable[ServiceSecurity]) -> list[JwtIssuer]:
    """Return the issuers whose cookies the public listener removes. The JWT filter leaves cookies alone."""
    by_name = {issuer.provider_name: issuer for service in jwt_policies for issuer in service.jwt_issuers}
    return [
        issuer
        for _, issuer in sorted(by_name.items())
        if issuer.from_cookies and _ends_at_public_listener(issuer, by_name.values())
    ]


def build_plaintext_auth_filters(jwt_policies: Iterable[ServiceSecurity]) -> list[hcm_pb2.HttpFilter]:
    """Build the JWT and default-deny RBAC filters for plaintext callers of the ingress listener."""
    access = rbac_pb2.RBAC(shadow_rules_stat_prefix=_AUDIT, **peer_rbac.allow_only_identities(()))
    return [
        *_jwt_filters(jwt_policies, is_last_hop=True),
        hcm_pb2.HttpFilter(name=PLAINTEXT_FILTER, typed_config=pack(access)),
    ]


def _jwt_filters(jwt_policies: Iterable[ServiceSecurity], *, is_last_hop: bool) -> list[hcm_pb2.HttpFilter]:
    issuer_sets = sorted(
        {service.jwt_issuers for service in jwt_policies if service.jwt_issuers}, key=_jwt_filter_name
    )
    filters = []
    for issuers in issuer_sets:
        config = jwt_pb2.JwtAuthentication(bypass_cors_preflight=True)
        for issuer in issuers:
            provider = config.providers[issuer.provider_name]
            provider.CopyFrom(_provider(issuer))
            provider.forward = not _ends_at_public_listener(issuer, issuers)
            # Routes can match on claims, so Envoy must select the route again after this filter.
            provider.clear_route_cache = not is_last_hop
            if is_last_hop and issuer.public_listener_only:
                provider.ClearField("payload_in_metadata")  # A service's policies trust only its own issuers.
        config.requirement_map[_REQUIREMENT].CopyFrom(_jwt_requirement(issuers))
        name, disabled = _jwt_filter_name(issuers), _writes_headers(issuers)
        filters.append(hcm_pb2.HttpFilter(name=name, typed_config=pack(config), disabled=disabled))
    # This idle filter marks the position, so that patches and plugins get the same place without any issuer.
    marker = hcm_pb2.HttpFilter(
        name=JWT_FILTER, typed_config=pack(jwt_pb2.JwtAuthentication()), disabled=True
    )
    return [*filters, marker]


def _writes_headers(issuers: Iterable[JwtIssuer]) -> bool:
    """Return whether the filter writes headers. Envoy strips those from every request, so it is opt-in."""
    return any(issuer.payload_header or issuer.header_claim_pairs for issuer in issuers)


def enable_jwt_filter(host: route_components_pb2.VirtualHost, security: ServiceSecurity) -> None:
    """Enable the JWT filter that a route needs. Claims can select the route after filters are chosen."""
    name = _jwt_filter_name(security.jwt_issuers)
    if _writes_headers(security.jwt_issuers) and name not in host.typed_per_filter_config:
        host.typed_per_filter_config[name].CopyFrom(pack(jwt_pb2.PerRouteConfig(disabled=True)))


def with_security_of(serialised_old_host: bytes, serialised_new_host: bytes) -> bytes | None:
    """Return the old virtual host with the security policies of the new one.

    Return None if their per-route policies differ, because those cannot be mapped to the former routes.
    """
    old, new = map(route_components_pb2.VirtualHost.FromString, (serialised_old_host, serialised_new_host))
    if _route_security_configs(old) != _route_security_configs(new):
        return None
    for name in _security_config(old):
        del old.typed_per_filter_config[name]
    for name in _security_config(new):
        old.typed_per_filter_config[name].CopyFrom(new.typed_per_filter_config[name])
    return bytes(old.SerializeToString(deterministic=True))


def _security_config(target: route_components_pb2.VirtualHost | RouteOrWeightedCluster) -> dict[str, bytes]:
    prefixes = (JWT_FILTER, ACCESS_FILTER, peer_rbac.PARTNERS_FILTER, names.WASM_FILTERS)
    return {
        name: config.value
        for name, config in target.typed_per_filter_config.items()
        if name.startswith(prefixes)
    }


def _route_security_configs(host: route_components_pb2.VirtualHost) -> set[tuple[str, bytes]]:
    forwarding = [route for route in host.routes if route.HasField("route")]
    targets: list[RouteOrWeightedCluster] = [
        *forwarding,
        *(cluster for route in forwarding for cluster in route.route.weighted_clusters.clusters),
    ]
    return {item for target in targets for item in _security_config(target).items()}


def apply_security(
    target: route_components_pb2.VirtualHost | RouteOrWeightedCluster, security: ServiceSecurity
) -> None:
    """Set the JWT requirement and RBAC rules on a virtual host, route or weighted cluster."""
    if security.jwt_issuers:
        # The requirement name never changes, so connections with an older filter config still find it.
        chosen = jwt_pb2.PerRouteConfig(requirement_name=_REQUIREMENT)
        target.typed_per_filter_config[_jwt_filter_name(security.jwt_issuers)].CopyFrom(pack(chosen))
    if security.has_access_policies:
        target.typed_per_filter_config[ACCESS_FILTER].CopyFrom(_per_route_rbac(security))


def allow_plaintext_callers(route: route_components_pb2.Route, security: ServiceSecurity) -> None:
    """Allow plaintext callers on a route, as far as the policies allow callers without an identity."""
    access = _per_route_rbac(for_plaintext(security))
    route.typed_per_filter_config[PLAINTEXT_FILTER].CopyFrom(access)


@lru_cache(maxsize=1 << 6)
def _per_route_rbac(security: ServiceSecurity) -> any_pb2.Any:
    """Build the per-route RBAC config. The result is cached, so callers must copy it and never modify it."""
    per_route = rbac_pb2.RBACPerRoute()
    _fill_rbac(per_route.rbac, security)
    if security.audit:
        per_route.rbac.shadow_rules_stat_prefix = _AUDIT
    return pack(per_route)


def override_route_security(
    target: RouteOrWeightedCluster,
    route_security: ServiceSecurity,
    host_security: ServiceSecurity,
    rewrite: RequestRewrite,
) -> None:
    """Override the virtual host's policy on a route that changes the request or its service."""
    rbac_rewrites.precompute_rewrite(target, rewrite)
    if route_security.jwt_issuers != host_security.jwt_issuers and host_security.jwt_issuers:
        # The virtual host's JWT filter would reject tokens from the other service's issuers.
        disabled = jwt_pb2.PerRouteConfig(disabled=True)
        target.typed_per_filter_config[_jwt_filter_name(host_security.jwt_issuers)].CopyFrom(pack(disabled))
    if host_security.has_access_policies and not route_security.has_access_policies:
        target.typed_per_filter_config[ACCESS_FILTER].CopyFrom(_UNRESTRICTED)
    apply_security(target, route_security)


def build_network_rbac(security: ServiceSecurity) -> network_rbac_pb2.RBAC:
    """Build the network RBAC filter for a TCP or TLS service.

    Envoy evaluates it when the caller's first byte arrives, before it forwards any data.
    """
    access = network_rbac_pb2.RBAC(stat_prefix="access.", shadow_rules_stat_prefix=_AUDIT)
    _fill_rbac(access, security)
    return access


def build_jwks_clusters(jwt_policies: Iterable[ServiceSecurity]) -> list[Resource]:
    """Build the Envoy clusters that fetch JWKS over HTTPS, verified against the gateway's system CAs."""
    urls = {source.jwks_url for service in jwt_policies for source in service.jwt_issuers if source.jwks_url}
    return [
        _jwks_cluster(name, url)
        for name, url in sorted({_jwks_cluster_name(url): url for url in urls}.items())
    ]


def _jwt_filter_name(issuers: Sequence[JwtIssuer]) -> str:
    documents = dict.fromkeys(issuer.provider_name.rpartition("/")[0] for issuer in issuers)
    name = " ".join([JWT_FILTER, *documents])
    if sets := [issuer.sets for issuer in issuers if issuer.sets]:
        name += " " + "/".join(".".join(map(str, numbers)) for numbers in sets)
    return name


def _jwt_requirement(issuers: Sequence[JwtIssuer]) -> jwt_pb2.JwtRequirement:
    required = [requirement for each in issuer_sets(issuers) for requirement in _requirements_of_set(each)]
    if len(required) == 1:
        return required[0]
    return jwt_pb2.JwtRequirement(requires_all=jwt_pb2.JwtRequirementAndList(requirements=required))


def _requirements_of_set(issuers: Sequence[JwtIssuer]) -> list[jwt_pb2.JwtRequirement]:
    """Build a requirement for all required tokens. Others may be missing, but invalid ones are rejected."""
    by_provider = [jwt_pb2.JwtRequirement(provider_name=issuer.provider_name) for issuer in issuers]
    required = [
        requirement for requirement, issuer in zip(by_provider, issuers, strict=True) if issuer.is_required
    ]
    if len(required) < len(by_provider):
        missing = jwt_pb2.JwtRequirement(allow_missing=empty_pb2.Empty())
        either = jwt_pb2.JwtRequirementOrList(requirements=[*by_provider, missing])
        required.append(jwt_pb2.JwtRequirement(requires_any=either))
    return required


def _provider(issuer: JwtIssuer) -> jwt_pb2.JwtProvider:
    provider = jwt_pb2.JwtProvider(
        issuer=issuer.issuer,
        audiences=issuer.audiences,
        from_headers=[
            jwt_pb2.JwtHeader(name=name, value_prefix=prefix) for name, prefix in issuer.from_headers
        ],
        from_params=issuer.from_params,
        from_cookies=issuer.from_cookies,
        forward_payload_header=issuer.payload_header,
        payload_in_metadata=_PAYLOAD,
        claim_to_headers=[
            jwt_pb2.JwtClaimToHeader(header_name=header, claim_name=claim)
            for header, claim in issuer.header_claim_pairs
        ],
    )
    provider.normalize_payload_in_metadata.space_delimited_claims.extend(issuer.space_delimited_claims)
    if issuer.jwks:
        provider.local_jwks.inline_string = issuer.jwks
        return provider
    keys = provider.remote_jwks
    keys.http_uri.uri, keys.http_uri.cluster = issuer.jwks_url, _jwks_cluster_name(issuer.jwks_url)
    keys.http_uri.timeout.CopyFrom(proto_duration(issuer.timeout_s))
    keys.cache_duration.CopyFrom(proto_duration(300))
    # Fetch the keys in the background, so that the first request does not wait for them.
    keys.async_fetch.fast_listener = True
    return provider


def _host_and_port(jwks_url: str) -> tuple[str, int]:
    host, _, port = jwks_url.removeprefix("https://").partition("/")[0].partition(":")
    return host, int(port or 443)


def _jwks_cluster_name(jwks_url: str) -> str:
    host, port = _host_and_port(jwks_url)
    return f"keys|{host}:{port}"


def _jwks_cluster(name: str, jwks_url: str) -> Resource:
    host, port = _host_and_port(jwks_url)
    cluster = cluster_pb2.Cluster(
        name=name,
        type=cluster_pb2.Cluster.LOGICAL_DNS,
        # Try both address families. Many issuers have IPv6, but some gateways do not.
        dns_lookup_family=cluster_pb2.Cluster.ALL,
        connect_timeout=proto_duration(5.0),
        transport_socket=transport_socket.endpoint_upstream_socket(
            ClientTlsPart(mode="SIMPLE", sni=host), ("http/1.1",)
        ),
    )
    set_endpoints(cluster, [(host, port)])
    return make_resource(CLUSTER, name, cluster)


def _fill_rbac(rbac_config: rbac_pb2.RBAC | network_rbac_pb2.RBAC, security: ServiceSecurity) -> None:
    """Fill in an RBAC filter with DENY rules, then ALLOW rules. With an ALLOW policy, the default is deny."""
    rules = [(policy, _DENY) for policy in security.deny]
    rules += [(policy, _ALLOW) for policy in security.allow or ()]
    default_action = _ALLOW if security.allow is None else _DENY
    _fill_matcher(rbac_config.matcher, rules, default_action)
    if security.audit:
        audit_rules = [(policy, _ALLOW) for policy in security.audit]
        _fill_matcher(rbac_config.shadow_matcher, audit_rules, _DENY)


def _fill_matcher(
    matcher: matcher_pb2.Matcher, policy_action_pairs: Sequence[tuple[AccessPolicy, int]], default_action: int
) -> None:
    no_match_action = _action("nothing-fits", default_action)
    for policy, action in policy_action_pairs:
        if policy.condition == NEVER:
            continue
        if policy.condition == ALWAYS:
            # Later rules are unreachable.
            no_match_action = _action(policy.name, action)
            break
        entry = matcher.matcher_list.matchers.add()
        _fill_predicate(entry.predicate, policy.condition)
        entry.on_match.MergeFromString(_action(policy.name, action))
    matcher.on_no_match.MergeFromString(no_match_action)


@lru_cache(maxsize=1 << 6)
def _action(policy_name: str, rbac_action: action_pb2.RBAC.Action.ValueType) -> bytes:
    """Serialise an RBAC action. The cache shares it between a service's listeners."""
    on_match = matcher_pb2.Matcher.OnMatch()
    _set_extension_config(
        on_match.action, policy_name, action_pb2.Action(name=policy_name, action=rbac_action)
    )
    return bytes(on_match.SerializeToString())


def _fill_predicate(predicate: matcher_pb2.Matcher.MatcherList.Predicate, condition: AccessCondition) -> None:
    if isinstance(condition, AttributeMatch):
        predicate.MergeFromString(_single_predicate(condition))
    elif isinstance(condition, Not):
        _fill_predicate(predicate.not_matcher, condition.condition)
    elif len(condition.conditions) == 1:
        _fill_predicate(predicate, condition.conditions[0])
    else:
        operands = predicate.and_matcher if isinstance(condition, All) else predicate.or_matcher
        operands.SetInParent()
        for operand in condition.conditions:
            _fill_predicate(operands.predicate.add(), operand)


@lru_cache(maxsize=1 << 8)
def _single_predicate(attribute_match: AttributeMatch) -> bytes:
    """Serialise the predicate for one check. The cache shares it between a service's listeners."""
    predicate = _Predicate.FromString(
        _predicate_input(attribute_match.attribute, attribute_match.header_or_claim_path)
    )
    single = predicate.single_predicate
    if attribute_match.attribute in _ADDRESSES:
        _set_extension_config(single.custom_match, "ip", _cidr(attribute_match.match_value))
    elif attribute_match.attribute is RequestAttribute.CLAIM:
        _set_extension_config(single.custom_match, "claim", _claim_metadata_matcher(attribute_match))
    elif attribute_match.attribute is RequestAttribute.NEW_PATH:
        value = metadata_pb2.Metadata()
        value.value.string_match.safe_regex.regex = _path_regex(attribute_match)
        _set_extension_config(single.custom_match, "path", value)
    elif attribute_match.attribute in _CALLER_KEYS:
        value = metadata_pb2.Metadata()
        if attribute_match.match_type == "exact":
            value.value.string_match.exact = attribute_match.match_value
        else:
            value.value.string_match.safe_regex.regex = (
                attribute_match.match_value if attribute_match.match_type == "regex" else ".+"
            )
        _set_extension_config(single.custom_match, "identity", value)
    elif attribute_match.attribute is RequestAttribute.PATH:
        _set_string_matcher(single.value_match, "regex", _path_regex(attribute_match))
    else:
        _set_string_matcher(single.value_match, attribute_match.match_type, attribute_match.match_value)
    return bytes(predicate.SerializeToString())


@lru_cache(maxsize=1 << 8)
def _predicate_input(attribute: RequestAttribute, header_or_claim_path: tuple[str, ...]) -> bytes:
    """Serialise a partial predicate that holds only its input."""
    predicate = _Predicate()
    match_input = predicate.single_predicate.input
    if attribute is RequestAttribute.PEER_ADDRESS and not header_or_claim_path:
        _set_extension_config(match_input, "address", network_inputs_pb2.DirectSourceIPInput())
    elif attribute is RequestAttribute.CLIENT_ADDRESS:
        _set_extension_config(match_input, "address", network_inputs_pb2.SourceIPInput())
    elif attribute is RequestAttribute.CLAIM:
        _set_extension_config(
            match_input, "claim", _metadata_input(_METADATA, _PAYLOAD, *header_or_claim_path)
        )
    elif attribute is RequestAttribute.NEW_PATH:
        _set_extension_config(
            match_input, "path", _metadata_input(rbac_rewrites.REWRITTEN_PATH_FILTER, rbac_rewrites.PATH_KEY)
        )
    elif attribute in _CALLER_KEYS:
        _set_extension_config(
            match_input, "identity", _metadata_input(names.CALLER_METADATA, _CALLER_KEYS[attribute])
        )
    elif attribute is RequestAttribute.IDENTITY:
        _set_extension_config(match_input, "identity", ssl_inputs_pb2.UriSanInput())
    elif attribute is RequestAttribute.PATH:
        _set_extension_config(
            match_input, "path", http_inputs_pb2.HttpRequestHeaderMatchInput(header_name=":path")
        )
    else:
        _set_extension_config(
            match_input,
            "header",
            http_inputs_pb2.HttpRequestHeaderMatchInput(header_name=header_or_claim_path[0]),
        )
    return bytes(predicate.SerializeToString())


def _metadata_input(filter_name: str, *path: str) -> network_inputs_pb2.DynamicMetadataInput:
    segments = [network_inputs_pb2.DynamicMetadataInput.PathSegment(key=step) for step in path]
    return network_inputs_pb2.DynamicMetadataInput(filter=filter_name, path=segments)


def _path_regex(attribute_match: AttributeMatch) -> str:
    """Return a regular expression that matches the path, followed by any query string."""
    any_rest = "[^?#]*"
    text = (
        attribute_match.match_value
        if attribute_match.match_type == "regex"
        else re.escape(attribute_match.match_value)
    )
    before = any_rest if attribute_match.match_type in {"suffix", "present"} else ""
    after = any_rest if attribute_match.match_type == "prefix" else ""
    return f"(?:{before}{text}{after}){QUERY}"


def _set_extension_config(config: extension_pb2.TypedExtensionConfig, name: str, message: Message) -> None:
    config.name = name
    pack_into(config.typed_config, message)


def _set_string_matcher(matcher: xds_string_pb2.StringMatcher, match_type: str, pattern: str) -> None:
    if match_type in {"regex", "present"}:
        expression = matcher.safe_regex
        expression.regex = pattern if match_type == "regex" else "(?s:.*)"
        expression.google_re2.SetInParent()
    else:
        setattr(matcher, match_type, pattern)


def _claim_metadata_matcher(attribute_match: AttributeMatch) -> metadata_pb2.Metadata:
    string_matcher = None
    if attribute_match.match_type != "present":
        string_matcher = string_pb2.StringMatcher()
        setattr(string_matcher, attribute_match.match_type, attribute_match.match_value)
    return metadata_pb2.Metadata(value=_claim_value_matcher(string_matcher))


def _claim_value_matcher(string_matcher: string_pb2.StringMatcher | None) -> value_pb2.ValueMatcher:
    """Match a claim that is a string or a list of strings. None matches any value."""
    text = value_pb2.ValueMatcher()
    if string_matcher is None:
        text.present_match = True
    else:
        text.string_match.CopyFrom(string_matcher)
    listed = value_pb2.ValueMatcher(list_match=value_pb2.ListMatcher(one_of=text))
    return value_pb2.ValueMatcher(or_match=value_pb2.OrMatcher(value_matchers=[text, listed]))


def claim_matcher(
    claim_path: Sequence[str], string_matcher: string_pb2.StringMatcher | None, *, invert: bool
) -> envoy_metadata_pb2.MetadataMatcher:
    """Build a route matcher for a claim of a verified JWT. None matches any value."""
    steps = [envoy_metadata_pb2.MetadataMatcher.PathSegment(key=step) for step in (_PAYLOAD, *claim_path)]
    return envoy_metadata_pb2.MetadataMatcher(
        filter=_METADATA, path=steps, value=_claim_value_matcher(string_matcher), invert=invert
    )


def _cidr(text: str) -> ip_pb2.Ip:
    network = ip_network(text, strict=False)
    block = address_pb2.CidrRange(address_prefix=str(network.network_address))
    block.prefix_len.value = network.prefixlen
    return ip_pb2.Ip(cidr_ranges=[block], stat_prefix="access")
