# SPDX-License-Identifier: Apache-2.0
"""Rewrites an Envoy's listeners so that edits keep open TCP sessions. Pure.

Envoy drains a filter chain whenever it changes. Each chain therefore holds only what a session depends on:
one server name, one block of source addresses, the policy for that block, and the destinations. Logs,
timeouts and the complete policy arrive by ECDS, and apply to new connections. A block that the policies deny
goes to the black hole (gtm.xds.resources.listener._tcp_admission).

The rewrite itself would drain the listeners, so only an Envoy that has started with `TCP_SESSIONS` gets it.

A chain that terminates TLS also waits for the handshake (gtm.xds.resources.listener.tcp_handshakes). That
setting arrives by ECDS too. The default configs and the wildcard chain are part of the listener, so they
change only for an Envoy that has started with `INLINE_HANDSHAKE_WAIT`.
"""

import hashlib
import re
from collections.abc import Collection, Iterator
from collections.abc import Set as AbstractSet
from dataclasses import replace
from functools import lru_cache
from itertools import product
from typing import NamedTuple

from envoy.config.core.v3.base_pb2 import OUTBOUND
from envoy.config.core.v3.extension_pb2 import TypedExtensionConfig
from envoy.config.core.v3.socket_option_pb2 import SocketOption
from envoy.config.listener.v3.listener_components_pb2 import Filter, FilterChain, FilterChainMatch
from envoy.config.listener.v3.listener_pb2 import Listener
from envoy.extensions.access_loggers.file.v3.file_pb2 import FileAccessLog
from envoy.extensions.filters.network.rbac.v3.rbac_pb2 import RBAC
from envoy.extensions.filters.network.tcp_proxy.v3.tcp_proxy_pb2 import TcpProxy
from google.protobuf.duration_pb2 import Duration
from google.protobuf.message import Message

from gtm.model.caller_checks import ADDRESSES
from gtm.model.security import (
    ALWAYS,
    NEVER,
    AccessCondition,
    AccessPolicy,
    AttributeMatch,
    RequestAttribute,
    ServiceSecurity,
    resolve_unknown_checks,
)
from gtm.xds.resource import CLUSTER, EXTENSION_CONFIG, LISTENER, Resource, XdsSnapshot, make_resource
from gtm.xds.resources import names
from gtm.xds.resources.http_filters.jwt_authn_rbac import build_network_rbac
from gtm.xds.resources.listener._caller_chains import IDENTITY_METADATA, has_named_caller, state_filter
from gtm.xds.resources.listener._source_blocks import (
    Network,
    for_identities,
    read_admission,
    source_blocks,
    take_destination_rules,
    tests_any,
)
from gtm.xds.resources.listener._tcp_admission import decide, for_route
from gtm.xds.resources.listener.drain import without_drain_prefix
from gtm.xds.resources.listener.peer_discovery import move_to_ecds, tcp_peer_identities
from gtm.xds.resources.listener.tcp_handshakes import terminates_tls, wait_for_handshake, with_handshake_wait
from gtm.xds.resources.listener.tcp_proxy import BLACKHOLE_CLUSTER
from gtm.xds.resources.proto import pack

TCP_SESSIONS = "gtm.tcp_sessions"
"""Listed among a node's extensions by a bootstrap whose Envoy gets these listeners from its start."""
SESSION_CAPABILITIES = frozenset({TCP_SESSIONS, names.INLINE_HANDSHAKE_WAIT, names.CONNECTS_BEFORE_HANDSHAKE})
"""The extensions on which the rewrite depends. A sidecar may lack the markers, because a running pod keeps
its bootstrap, however old, and no incident reports it."""

_CONFIG_PREFIX = "gtm.tcp/"
_PROXY, _ACCESS = "gtm.tcp_proxy", "gtm.rbac"
_WILDCARD = f"*.{names.TCP_DOMAIN}"
_KEEPALIVE = (
    ("SO_KEEPALIVE", 1, 9, 1),
    ("TCP_KEEPIDLE", 6, 4, 30),
    ("TCP_KEEPINTVL", 6, 5, 10),
    ("TCP_KEEPCNT", 6, 6, 6),
)
"""Linux's level and number of each option, and its value. Accepted sockets inherit them."""


class _Rewritten(NamedTuple):
    listener: Resource
    configs: dict[str, Resource]
    tls_proxies: tuple[str, ...] = ()
    """The names of the proxy configs whose chains terminate TLS."""


def keep_tcp_sessions(snapshot: XdsSnapshot, envoy_extensions: AbstractSet[str] = frozenset()) -> XdsSnapshot:
    """Return a gateway's or sidecar's snapshot with rewritten listeners and their extension configs."""
    listeners, configs = {}, dict(snapshot.of(EXTENSION_CONFIG))
    can_wait = names.CONNECTS_BEFORE_HANDSHAKE not in envoy_extensions
    waits_inline = can_wait and names.INLINE_HANDSHAKE_WAIT in envoy_extensions
    for name, listener in snapshot.of(LISTENER).items():
        if name == names.ListenerName.INGRESS:
            exported = _exported_server_names(tuple(snapshot.of(CLUSTER)))
            result = _rewrite_shared(
                listener, exported, tcp_peer_identities(configs), can_wait=can_wait, waits_inline=waits_inline
            )
        else:
            rewrite = _rewrite_shared if name in set(names.ListenerName) else _rewrite_dedicated
            result = rewrite(listener, (), (), can_wait=can_wait, waits_inline=waits_inline)
        listeners[name] = result.listener
        configs |= result.configs
        if can_wait:
            configs |= {proxy: with_handshake_wait(configs[proxy], snapshot) for proxy in result.tls_proxies}
    return replace(snapshot, resources={**snapshot.resources, LISTENER: listeners, EXTENSION_CONFIG: configs})


def is_session_config(resource: Resource) -> bool:
    return resource.type_url == EXTENSION_CONFIG and resource.name.startswith(_CONFIG_PREFIX)


def without_log_files(resource: Resource) -> Resource:
    """Return a rejected config without its log files, the only part that gtm cannot validate."""
    config, proxy = TypedExtensionConfig.FromString(resource.body), TcpProxy()
    if config.typed_config.Unpack(proxy):
        for log in [log for log in proxy.access_log if log.typed_config.Is(FileAccessLog.DESCRIPTOR)]:
            proxy.access_log.remove(log)
        config.typed_config.CopyFrom(pack(proxy))
    return make_resource(EXTENSION_CONFIG, resource.name, config).with_version(f"{resource.version}.reverted")


def read_tcp_proxy(network_filter: Filter) -> TcpProxy | None:
    """Return a TCP proxy filter's config. After the rewrite, it has little more than the destinations."""
    proxy, configs = TcpProxy(), (network_filter.typed_config, network_filter.config_discovery.default_config)
    return proxy if any(config.Unpack(proxy) for config in configs) else None


def carries_sessions(chain: FilterChain) -> bool:
    """Return whether a filter chain proxies TCP to a fixed destination, and admits anyone."""
    proxy = read_tcp_proxy(chain.filters[-1]) if chain.filters else None
    has_destination = proxy is not None and _clusters_of(proxy) != (BLACKHOLE_CLUSTER,)
    return has_destination and _admission_filter(NEVER) not in chain.filters


def _clusters_of(proxy: TcpProxy) -> tuple[str, ...]:
    return tuple(dict.fromkeys(entry.name for entry in proxy.weighted_clusters.clusters)) or (proxy.cluster,)


@lru_cache(maxsize=8)
def _exported_server_names(envoy_clusters: tuple[str, ...]) -> tuple[str, ...]:
    suffix, mark = names.local_tcp_name(f".{names.TCP_DOMAIN}"), names.local_tcp_name("")
    return tuple(sorted(name.removesuffix(mark) for name in envoy_clusters if name.endswith(suffix)))


def _rewrite(
    resource: Resource,
    exported: tuple[str, ...],
    peers: tuple[str, ...],
    *,
    can_wait: bool,
    waits_inline: bool,
) -> _Rewritten:
    listener, configs = Listener.FromString(resource.body), dict[str, Resource]()
    address = listener.address.socket_address
    if not listener.address.HasField("socket_address") or address.protocol != address.TCP:
        return _Rewritten(resource, configs)
    _enable_keepalive(listener)
    matches = (chain.filter_chain_match for chain in listener.filter_chains)
    routed_by_source = {
        name for match in matches if match.source_prefix_ranges for name in match.server_names or [""]
    }
    chains, tls_proxies = [], []
    for chain in [*listener.filter_chains, *_dedicated_ingress_chains(listener, exported)]:
        is_own = any(network_filter.name in {_PROXY, _ACCESS} for network_filter in chain.filters)
        proxy = read_tcp_proxy(chain.filters[-1]) if is_own else None
        if proxy is not None:
            proxy.idle_timeout.SetInParent()  # Zero turns off Envoy's default of one hour.
            chain.filters[-1].typed_config.CopyFrom(pack(proxy))
        if proxy is None or _WILDCARD in chain.filter_chain_match.server_names:
            if proxy is not None and waits_inline:
                # Every exported name has its own chain, so this one only needs to close connections.
                _remove_cluster_selector(chain)
            chains.append(chain)
            continue
        chain.name = re.sub(r" \d+$", "", chain.name)  # The chain's position changes with other routes.
        conditions = _read_conditions(chain, proxy, peers)
        blocks = _blocks(
            listener, chain, conditions or (ALWAYS,) * len(_clusters_of(proxy)), routed_by_source
        )
        variants: dict[frozenset[str], FilterChain] = {}
        parts = []
        for block, remaining in blocks:
            denied, admission = decide(dict(zip(_clusters_of(proxy), remaining, strict=True)))
            replaced = denied if proxy.HasField("weighted_clusters") else frozenset()
            if replaced not in variants:
                variants[replaced] = variant = _without_clusters(chain, replaced)
                _move_settings(
                    listener.name, variant, configs, moves_policy=bool(conditions), waits_inline=waits_inline
                )
                if terminates_tls(chain):
                    tls_proxies.append(variant.filters[-1].name)
            parts.append(_block_chain(variants[replaced], block, admission, can_wait=can_wait))
        chains.extend(_split_by_server_name(chain, parts))
    rewritten = Listener(filter_chains=chains)
    listener.ClearField("filter_chains")
    rewritten.MergeFrom(listener)
    return _Rewritten(make_resource(LISTENER, resource.name, rewritten), configs, tuple(tls_proxies))


# Shared listeners are few and large.
_rewrite_shared, _rewrite_dedicated = (
    lru_cache(maxsize=1 << 6)(_rewrite),
    lru_cache(maxsize=1 << 12)(_rewrite),
)


def _enable_keepalive(listener: Listener) -> None:
    """The options of an EnvoyFilter come later, and so take precedence."""
    if listener.bind_to_port.value or not listener.HasField("bind_to_port"):
        for description, level, name, value in reversed(_KEEPALIVE):
            option = SocketOption(description=description, level=level, name=name, int_value=value)
            listener.socket_options.insert(0, option)


def _dedicated_ingress_chains(listener: Listener, exported: Collection[str]) -> Iterator[FilterChain]:
    """Copy the wildcard chain for each service, so that its first policy can end forbidden sessions."""
    by_name = {
        name: chain for chain in listener.filter_chains for name in chain.filter_chain_match.server_names
    }
    wildcard = by_name.get(_WILDCARD)
    if wildcard is None or (proxy := read_tcp_proxy(wildcard.filters[-1])) is None:
        return
    for server_name in (name for name in exported if name not in by_name):
        chain = FilterChain()
        chain.CopyFrom(wildcard)
        chain.name = wildcard.name.replace(_WILDCARD, server_name)
        chain.filter_chain_match.server_names[:] = [server_name]
        _remove_cluster_selector(chain)
        proxy.cluster = names.local_tcp_name(server_name)
        chain.filters[-1].typed_config.CopyFrom(pack(proxy))
        yield chain


def _remove_cluster_selector(chain: FilterChain) -> None:
    for selector in [entry for entry in chain.filters if entry.name == "gtm.set_filter_state"]:
        chain.filters.remove(selector)


def _read_conditions(
    chain: FilterChain, proxy: TcpProxy, peers: tuple[str, ...]
) -> tuple[AccessCondition, ...] | None:
    """Return whom each of the proxy's clusters admits, and leave only the dialled port's policy in the chain.

    Return None for a newer manager's policy, which must stay inline.
    """
    access = next((entry for entry in chain.filters if entry.name == _ACCESS), None)
    if access is None:
        return (ALWAYS,) * len(_clusters_of(proxy))
    config = RBAC.FromString(access.typed_config.value)
    try:
        destinations = take_destination_rules(config.matcher)
        dialled = read_admission(config.matcher)
    except ValueError:
        return None
    if destinations:
        access.typed_config.CopyFrom(pack(config))
    if peers:
        dialled = for_identities(dialled, peers)
    return tuple(for_route(dialled, destinations.get(name, ALWAYS)) for name in _clusters_of(proxy))


def _without_clusters(chain: FilterChain, denied_clusters: frozenset[str]) -> FilterChain:
    """Copy a chain, with the black hole in place of these weighted clusters. The others keep their shares."""
    variant, proxy = FilterChain(), TcpProxy.FromString(chain.filters[-1].typed_config.value)
    variant.CopyFrom(chain)
    for entry in proxy.weighted_clusters.clusters:
        if entry.name in denied_clusters:
            entry.name = BLACKHOLE_CLUSTER
    variant.filters[-1].typed_config.CopyFrom(pack(proxy))
    return variant


def _move_settings(
    listener_name: str,
    chain: FilterChain,
    configs: dict[str, Resource],
    *,
    moves_policy: bool,
    waits_inline: bool,
) -> None:
    """Move the chain's proxy settings and policy to `configs`."""
    proxy = TcpProxy.FromString(chain.filters[-1].typed_config.value)
    destinations = TcpProxy(stat_prefix="unconfigured", cluster=proxy.cluster, idle_timeout=Duration())
    destinations.max_connect_attempts.value = proxy.max_connect_attempts.value or 1
    if proxy.HasField("weighted_clusters"):
        destinations.weighted_clusters.CopyFrom(proxy.weighted_clusters)
    match = FilterChainMatch()
    match.CopyFrom(chain.filter_chain_match)
    match.ClearField("server_names")
    # A drain keeps the names. Until a new config arrives, connections would be neither logged nor counted.
    chain_name = without_drain_prefix(chain.name)
    prefix = f"{_CONFIG_PREFIX}{listener_name}/{chain_name}/{_digest(destinations, match)}"
    if waits_inline and terminates_tls(chain):
        wait_for_handshake(destinations)
    allow_all = build_network_rbac(ServiceSecurity())
    access = next((entry for entry in chain.filters if entry.name == _ACCESS), None)
    if access is None:
        # Where a policy would go: after the check of the peer, and before the SNI is resolved.
        index = next(i for i, entry in enumerate(chain.filters) if entry.name.endswith("_proxy"))
        chain.filters.insert(index, Filter(typed_config=pack(allow_all)))
        access = chain.filters[index]
    chain.filters[-1].name = f"{prefix}/proxy"
    configs[chain.filters[-1].name] = _discover(chain.filters[-1], destinations)
    if moves_policy:
        # The chain enforces its admission itself. This filter adds audit rules and the names of the policies.
        access.name = f"{prefix}/access"
        configs[access.name] = _discover(access, RBAC(stat_prefix=allow_all.stat_prefix))


def _discover(network_filter: Filter, default_config: Message) -> Resource:
    """A listener must not warm, because the agent removes its old clusters as soon as Envoy has ACKed it."""
    config = move_to_ecds(network_filter, default_config)
    network_filter.config_discovery.apply_default_config_without_warming = True
    return config


def _blocks(
    listener: Listener,
    chain: FilterChain,
    conditions: tuple[AccessCondition, ...],
    routed_by_source: set[str],
) -> Collection[tuple[Network | None, tuple[AccessCondition, ...]]]:
    """Local callers get blocks only under address rules. Blocks would override routes by source."""
    is_local = listener.name == names.ListenerName.EGRESS or listener.traffic_direction == OUTBOUND
    if is_local and not any(tests_any(condition, ADDRESSES) for condition in conditions):
        return [(None, conditions)]
    if has_named_caller(chain):
        # Adding a cluster must not drain the chain. The first gateway ends a removed cluster's sessions.
        conditions = tuple(
            resolve_unknown_checks(condition, _is_identity, favor_overall_match=True)
            for condition in conditions
        )
        if set(conditions) == {ALWAYS}:
            return [(None, conditions)]  # Blocks would multiply the callers' chains.
    if routed_by_source.intersection(chain.filter_chain_match.server_names or [""]):
        return [(None, conditions)]
    attributes = {RequestAttribute.CLIENT_ADDRESS}
    # Another listener filter, such as the PROXY protocol, may replace the address that selects the chain.
    if all(entry.name.endswith(".tls_inspector") for entry in listener.listener_filters):
        attributes.add(RequestAttribute.PEER_ADDRESS)
    return source_blocks(conditions, frozenset(attributes))


def _is_identity(check: AttributeMatch) -> bool:
    return check.attribute is RequestAttribute.IDENTITY


def _block_chain(
    chain: FilterChain, block: Network | None, admission: AccessCondition, *, can_wait: bool
) -> FilterChain:
    """Copy a chain for one block of source addresses, and make it enforce that block's admission."""
    part = FilterChain()
    part.CopyFrom(chain)
    if block is not None:
        cidr = part.filter_chain_match.source_prefix_ranges.add(address_prefix=str(block.network_address))
        cidr.prefix_len.value = block.prefixlen
    needs_identity = IDENTITY_METADATA in chain.metadata.filter_metadata
    if needs_identity:
        part.ClearField("metadata")
    # A connection that closes before its handshake would make the caller eject this Envoy.
    may_drop = can_wait or needs_identity or not terminates_tls(chain)
    if admission == NEVER and may_drop and carries_sessions(chain):
        # A proxy with weighted clusters would ignore this filter, but those are already replaced.
        part.filters.insert(0, state_filter("gtm.drop", "envoy.tcp_proxy.cluster", BLACKHOLE_CLUSTER))
    if admission != ALWAYS:
        part.filters.insert(len(part.filters) - 1, _admission_filter(admission))
    return part


def _split_by_server_name(chain: FilterChain, block_chains: list[FilterChain]) -> Iterator[FilterChain]:
    for server_name, block_chain in product(chain.filter_chain_match.server_names or [""], block_chains):
        part = FilterChain()
        part.CopyFrom(block_chain)
        part.filter_chain_match.server_names[:] = [server_name] if server_name else []
        part.name = f"{chain.name} {_digest(part.filter_chain_match)}".strip()
        yield part


@lru_cache(maxsize=1 << 8)
def _admission_filter(admission: AccessCondition) -> Filter:
    config = build_network_rbac(ServiceSecurity(allow=(AccessPolicy("admitted", admission),)))
    config.stat_prefix = "admission."
    return Filter(name="gtm.admission", typed_config=pack(config))


def _digest(*messages: Message) -> str:
    content = b"".join(message.SerializeToString(deterministic=True) for message in messages)
    return hashlib.sha256(content).hexdigest()[:12]
