# SPDX-License-Identifier: Apache-2.0
"""Moves the JWT providers of a shared listener to ECDS, so that changing them drains no connection. Pure.

An assignment has one jwt_authn filter for each set of RequestAuthentications, which every agent can use. The
agent replaces them with these fixed filters:

| Filter | Purpose |
|---|---|
| `gtm.jwt.LISTENER` | Has every provider. A route names its requirement, and an unknown name gets a 403 |
| `gtm.jwt.LISTENER.rerouted` | Checks the final route's requirement if claims can select another service |
| `gtm.jwt.headers` | Moves claims from internal headers to the headers that a service asked for |

Envoy strips the headers that any provider writes from every request. The providers therefore write internal
headers, so that one service cannot remove another's headers.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import lru_cache
from hashlib import sha256

from envoy.config.core.v3.base_pb2 import HeaderValueOption
from envoy.config.core.v3.extension_pb2 import TypedExtensionConfig
from envoy.config.listener.v3.listener_pb2 import Listener
from envoy.config.route.v3.route_components_pb2 import FilterConfig, VirtualHost
from envoy.config.route.v3.route_pb2 import RouteConfiguration
from envoy.extensions.filters.http.header_mutation.v3 import header_mutation_pb2
from envoy.extensions.filters.http.jwt_authn.v3.config_pb2 import (
    JwtAuthentication,
    JwtProvider,
    JwtRequirement,
    PerRouteConfig,
)
from envoy.extensions.filters.network.http_connection_manager.v3.http_connection_manager_pb2 import (
    HttpConnectionManager,
    HttpFilter,
)
from google.protobuf import any_pb2
from google.protobuf.message import Message

from gtm.xds.resource import EXTENSION_CONFIG, LISTENER, ROUTE, Resource, make_resource
from gtm.xds.resources.http_filters.fault import FAULT_FILTER
from gtm.xds.resources.http_filters.jwt_authn_rbac import ACCESS_FILTER, JWT_FILTER
from gtm.xds.resources.http_filters.local_ratelimit import LIMIT_FILTER
from gtm.xds.resources.http_filters.rbac_rewrites import RouteOrWeightedCluster
from gtm.xds.resources.names import ListenerName
from gtm.xds.resources.proto import ads_config_source, pack
from gtm.xds.resources.vouched_headers import removal_of_spellings

_SET_PREFIX = f"{JWT_FILTER} "
_HEADERS_FILTER = f"{JWT_FILTER}.headers"
_RETAINED = "retained "

_EnabledJwtFilterNames = frozenset[str]
"""The names of the assignment's JWT filters that apply to a request."""
_JwtAuthnConfigsByFilter = Mapping[str, Sequence[JwtAuthentication]]
"""The configs of the assignment's JWT filters, by name."""


def is_jwt_config(resource: Resource) -> bool:
    return resource.type_url == EXTENSION_CONFIG and resource.name.startswith(JWT_FILTER)


def read_config(resource: Resource) -> JwtAuthentication:
    return JwtAuthentication.FromString(TypedExtensionConfig.FromString(resource.body).typed_config.value)


def write_config(filter_name: str, config: Message) -> Resource:
    return make_resource(
        EXTENSION_CONFIG, filter_name, TypedExtensionConfig(name=filter_name, typed_config=pack(config))
    )


@lru_cache(maxsize=6)
def move_providers_to_ecds(
    listener: Resource, route_config: Resource
) -> tuple[Resource, Resource, list[Resource]]:
    """Return a shared listener without its JWT providers, its routes, and its extension configs."""
    names = [f"{JWT_FILTER}.{listener.name}"]
    if listener.name != ListenerName.INGRESS:
        names.append(f"{names[0]}.rerouted")
    message, configs_by_filter = Listener.FromString(listener.body), dict[str, list[JwtAuthentication]]()
    for network_filter in (
        network_filter for chain in message.filter_chains for network_filter in chain.filters
    ):
        manager = HttpConnectionManager()
        if network_filter.typed_config.Unpack(manager):
            configs_by_filter |= _replace_jwt_filters_with_ecds(manager, names)
            network_filter.typed_config.CopyFrom(pack(manager))
    requirements_by_filter: dict[str, set[_EnabledJwtFilterNames]] = {name: set() for name in names}
    if _SET_PREFIX.encode() in route_config.body:
        table = RouteConfiguration.FromString(route_config.body)
        for host in table.virtual_hosts:
            _configure_host(host, configs_by_filter, requirements_by_filter)
        route_config = make_resource(ROUTE, route_config.name, table)
    configs = [
        write_config(
            name,
            _merge_filters(
                requirements_by_filter[name], configs_by_filter, runs_after_reroute=name != names[0]
            ),
        )
        for name in names
    ]
    return make_resource(LISTENER, listener.name, message), route_config, configs


def _replace_jwt_filters_with_ecds(
    connection_manager: HttpConnectionManager, ecds_filter_names: Sequence[str]
) -> dict[str, list[JwtAuthentication]]:
    """Put the fixed filters in place of the JWT filters, and return the configs of those."""
    filter_names = [http_filter.name for http_filter in connection_manager.http_filters]
    # A stored assignment may not mark the position, which is before RBAC.
    position = next(
        (i for i, name in enumerate(filter_names) if name.startswith((JWT_FILTER, ACCESS_FILTER))), -1
    )
    if position < 0:
        return {}  # a filter chain from an EnvoyFilter
    configs: dict[str, list[JwtAuthentication]] = {}
    for index in reversed(range(len(filter_names))):
        if filter_names[index].startswith(JWT_FILTER):
            config = JwtAuthentication.FromString(
                connection_manager.http_filters.pop(index).typed_config.value
            )
            configs.setdefault(filter_names[index], []).insert(0, config)
    empty_config = pack(header_mutation_pb2.HeaderMutation())
    connection_manager.http_filters.insert(
        position, HttpFilter(name=_HEADERS_FILTER, disabled=True, typed_config=empty_config)
    )
    for name in reversed(ecds_filter_names):
        reference = HttpFilter(name=name, disabled=name != ecds_filter_names[0])
        source = reference.config_discovery
        source.config_source.CopyFrom(ads_config_source())
        # Without requirements, the filter rejects the routes that name one and lets the others pass.
        source.default_config.CopyFrom(pack(JwtAuthentication()))
        source.type_urls.append(source.default_config.type_url)
        connection_manager.http_filters.insert(position, reference)
    return configs


def _config_levels(
    host: VirtualHost,
) -> Iterator[tuple[VirtualHost | RouteOrWeightedCluster, _EnabledJwtFilterNames, _EnabledJwtFilterNames]]:
    """Yield the host, its routes and their weighted clusters, each with its own and its parent's sets."""
    on_host = _enabled_filter_names(host, frozenset())
    yield host, on_host, frozenset()
    for route in host.routes[:]:
        on_route = _enabled_filter_names(route, on_host)
        yield route, on_route, on_host
        for cluster in route.route.weighted_clusters.clusters[:]:
            yield cluster, _enabled_filter_names(cluster, on_route), on_route


def _enabled_filter_names(
    host_or_route: VirtualHost | RouteOrWeightedCluster, inherited_filter_names: _EnabledJwtFilterNames
) -> _EnabledJwtFilterNames:
    disabled = {
        name: PerRouteConfig.FromString(config.value).disabled
        for name, config in host_or_route.typed_per_filter_config.items()
        if name.startswith(_SET_PREFIX)
    }
    return frozenset(name for name in {*inherited_filter_names, *disabled} if not disabled.get(name))


def _configure_host(
    host: VirtualHost,
    original_configs_by_filter: _JwtAuthnConfigsByFilter,
    requirements_by_filter: Mapping[str, set[_EnabledJwtFilterNames]],
) -> None:
    """Configure the fixed filters on a virtual host, and add its requirements to `requirements_by_filter`.

    The assignment's own per-route config stays, for connections that a replaced listener still serves.
    """
    levels = list(_config_levels(host))
    used = {sets for _, sets, _ in levels}
    if not any(used):
        return
    for name in (FAULT_FILTER, LIMIT_FILTER):
        # Claims can select a route after Envoy has chosen the filters (gtm.xds.gateway.unused_filters).
        is_configured = any(name in level.typed_per_filter_config for level, _, _ in levels)
        if is_configured and name not in host.typed_per_filter_config:
            host.typed_per_filter_config[name].CopyFrom(pack(FilterConfig(config=any_pb2.Any())))
    reroutes = len(used) > 1 and any(route.match.dynamic_metadata for route in host.routes)
    for name in list(requirements_by_filter)[: 2 if reroutes else 1]:
        requirements_by_filter[name].update(filter(None, used))
        for level, filter_names, inherited in levels:
            if level is host or filter_names != inherited:
                chosen = (
                    {"requirement_name": _requirement_name(filter_names)}
                    if filter_names
                    else {"disabled": True}
                )
                level.typed_per_filter_config[name].CopyFrom(pack(PerRouteConfig(**chosen)))
    configs = (
        config for sets in used for name in sets for config in original_configs_by_filter.get(name, ())
    )
    headers = {
        name
        for config in configs
        for provider in config.providers.values()
        for name in _output_headers(provider)
    }
    if headers:
        host.typed_per_filter_config[_HEADERS_FILTER].CopyFrom(pack(_move_claims_to_headers(sorted(headers))))


def _requirement_name(filter_names: _EnabledJwtFilterNames) -> str:
    """Return a name that contains no other requirement's name, so that a byte search can find it."""
    return f"[{', '.join(name.removeprefix(_SET_PREFIX) for name in sorted(filter_names))}]"


def _output_headers(provider: JwtProvider) -> list[str]:
    names = (provider.forward_payload_header, *(claim.header_name for claim in provider.claim_to_headers))
    return [name.lower() for name in names if name]


def _internal_header_for(output_header_name: str) -> str:
    return f"x-gtm-jwt-{sha256(output_header_name.lower().encode()).hexdigest()[:16]}"


def _move_claims_to_headers(output_header_names: Sequence[str]) -> header_mutation_pb2.HeaderMutationPerRoute:
    config = header_mutation_pb2.HeaderMutationPerRoute()
    steps = config.mutations.request_mutations
    steps.append(removal_of_spellings(output_header_names))
    for name in output_header_names:
        option = steps.add().append
        option.header.key, option.header.value = name, f"%REQ({_internal_header_for(name)})%"
        option.append_action = HeaderValueOption.OVERWRITE_IF_EXISTS_OR_ADD
        steps.add(remove=_internal_header_for(name))
    return config


def _merge_filters(
    required_filter_sets: set[_EnabledJwtFilterNames],
    original_configs_by_filter: _JwtAuthnConfigsByFilter,
    *,
    runs_after_reroute: bool,
) -> JwtAuthentication:
    """Build one config with these requirements. One that lacks a filter is omitted, so it fails closed."""
    merged = JwtAuthentication(bypass_cors_preflight=True)
    for filter_names in (sets for sets in required_filter_sets if sets <= original_configs_by_filter.keys()):
        name, requirements = _requirement_name(filter_names), []
        for index, config in enumerate(
            config
            for filter_name in sorted(filter_names)
            for config in original_configs_by_filter[filter_name]
        ):
            (requirement,) = config.requirement_map.values()
            requirements.append(JwtRequirement.FromString(requirement.SerializeToString()))
            for reference in _provider_references(requirements[-1]):
                provider = config.providers[reference.provider_name]
                reference.provider_name += f" {name}{index}"
                if reference.provider_name not in merged.providers:
                    merged.providers[reference.provider_name].CopyFrom(provider)
                    _adapt_to_shared_filter(
                        merged.providers[reference.provider_name], runs_after_reroute=runs_after_reroute
                    )
                if runs_after_reroute and not provider.forward:
                    # Every route of the host needs this token. The first filter has verified and removed it.
                    _make_optional(reference)
        if len(requirements) == 1:
            merged.requirement_map[name].CopyFrom(requirements[0])
        else:
            merged.requirement_map[name].requires_all.requirements.extend(requirements)
    return merged


def _adapt_to_shared_filter(provider: JwtProvider, *, runs_after_reroute: bool) -> None:
    """Adapt a provider to a filter that all services share."""
    if provider.HasField("remote_jwks"):
        # A replaced config lives until its last stream ends on a worker thread, so it must not own a
        # background fetch on the main thread.
        provider.remote_jwks.ClearField("async_fetch")
    if runs_after_reroute:
        provider.clear_route_cache = False
    if runs_after_reroute and not provider.forward:
        provider.ClearField("forward_payload_header")
        provider.ClearField("claim_to_headers")
    if provider.forward_payload_header:
        provider.forward_payload_header = _internal_header_for(provider.forward_payload_header)
    for claim in provider.claim_to_headers:
        claim.header_name = _internal_header_for(claim.header_name)


def _make_optional(provider_requirement: JwtRequirement) -> None:
    name, either = provider_requirement.provider_name, provider_requirement.requires_any.requirements
    either.add(provider_name=name)
    either.add().allow_missing.SetInParent()


def _provider_references(requirement: JwtRequirement) -> list[JwtRequirement]:
    nested = (*requirement.requires_all.requirements, *requirement.requires_any.requirements)
    direct = [requirement] if requirement.provider_name else []
    return direct + [reference for child in nested for reference in _provider_references(child)]


def retain_requirements(
    new_config: Resource, old_config: Resource, is_used: Callable[[bytes], bool]
) -> Resource:
    """Return `new_config` with the requirements of `old_config` that the gateway's routes may still name."""
    if new_config == old_config:
        return new_config
    config, old = read_config(new_config), read_config(old_config)
    missing = [
        name for name in old.requirement_map if name not in config.requirement_map and is_used(name.encode())
    ]
    for name in missing:
        config.requirement_map[name].CopyFrom(old.requirement_map[name])
        for reference in _provider_references(config.requirement_map[name]):
            provider = old.providers[reference.provider_name]
            # NACK recovery must not mistake this provider for the issuer's current one.
            reference.provider_name = _RETAINED + reference.provider_name.removeprefix(_RETAINED)
            config.providers[reference.provider_name].CopyFrom(provider)
    return write_config(new_config.name, config) if missing else new_config


def jwks_clusters(resource: Resource) -> set[str]:
    """Return the Envoy clusters from which an extension config fetches keys."""
    providers = read_config(resource).providers.values()
    return {provider.remote_jwks.http_uri.cluster for provider in providers} - {""}
