# SPDX-License-Identifier: Apache-2.0
"""Adds Istio's TCP metrics to the proxies that arrive by ECDS, where a change ends no session. Pure."""

import re
from collections.abc import Iterator
from dataclasses import replace
from functools import lru_cache

import msgspec
from envoy.config.accesslog.v3.accesslog_pb2 import AccessLog, AccessLogFilter, LogTypeFilter
from envoy.config.core.v3.extension_pb2 import TypedExtensionConfig
from envoy.config.listener.v3.listener_pb2 import Listener
from envoy.data.accesslog.v3.accesslog_pb2 import TcpConnectionEnd, TcpUpstreamConnected
from envoy.extensions.access_loggers.stats.v3 import stats_pb2
from envoy.extensions.filters.network.tcp_proxy.v3.tcp_proxy_pb2 import ON_DOWNSTREAM_TLS_HANDSHAKE, TcpProxy

from gtm.model.ids import ServiceKey
from gtm.model.telemetry import IstioMetrics
from gtm.xds.resource import EXTENSION_CONFIG, LISTENER, Resource, XdsSnapshot, make_resource
from gtm.xds.resources import names
from gtm.xds.resources.listener._caller_chains import caller_alpn, checked_alpn
from gtm.xds.resources.listener.tcp_handshakes import terminates_tls
from gtm.xds.resources.proto import pack
from gtm.xds.resources.single_active import forwarded_tcp_name
from gtm.xds.resources.telemetry import _istio_labels as labels
from gtm.xds.resources.telemetry._istio_labels import PEER_ID, SETTINGS_CHAIN, UNKNOWN, TcpMetricSettings
from gtm.xds.resources.telemetry.access_logs_metrics import cel_filter
from gtm.xds.resources.telemetry.istio_metrics import STAT_NAMESPACE

_TCP_SUFFIX = f".{names.TCP_DOMAIN}"
STATS_LOGGER = "envoy.access_loggers.stats"
_IS_CONNECTED = "has(upstream.local_address)"
_COUNTERS = {
    "TCP_OPENED_CONNECTIONS": ("connections_opened", "%CEL(1)%", f"%CEL({_IS_CONNECTED} ? 0 : 1)%"),
    "TCP_CLOSED_CONNECTIONS": ("connections_closed", "%CEL(0)%", "%CEL(1)%"),
    "TCP_SENT_BYTES": ("sent_bytes", "%CEL(0)%", "%BYTES_SENT%"),
    "TCP_RECEIVED_BYTES": ("received_bytes", "%CEL(0)%", "%BYTES_RECEIVED%"),
}
"""Each counter's name, and its increments after connecting and at the end. The zeros let `rate()` see the
first connection's end. Envoy's periodic log has only running totals, so it cannot add the bytes earlier."""
_GATEWAY = ".*/gtm/gateway/([a-z0-9-]+)"
_UPSTREAM_ID = "upstream.uri_san_peer_certificate"
# The endpoints of a service that follows its leader have no metadata, so this reads the certificate.
_REACHED_GATEWAY = f"(has({_UPSTREAM_ID}) && {_UPSTREAM_ID}.contains('/gtm/gateway/'))"
_OWN_CLUSTER = "%CEL(xds.node.cluster)%"


class _Chain(msgspec.Struct, frozen=True, kw_only=True):
    """The facts that a filter chain establishes about its connections."""

    service: ServiceKey
    reporters: tuple[IstioMetrics, ...]
    is_ingress: bool
    is_mutual_tls: bool
    is_forwarded: bool
    caller: str
    trust_domain: str


def with_connection_metrics(snapshot: XdsSnapshot, *, can_count: bool) -> XdsSnapshot:
    """Remove the chains that carry the settings, and apply the settings if Envoy can count."""
    listeners, configs = {}, {}
    for name, listener in snapshot.of(LISTENER).items():
        read = _read_shared if name in set(names.ListenerName) else _read_dedicated
        if result := read(listener):
            listeners[name], proxies = result
            for key, counted in proxies.items() if can_count else ():
                configs[key] = _with_loggers(snapshot.of(EXTENSION_CONFIG)[key], counted)
    changes = {LISTENER: listeners, EXTENSION_CONFIG: configs}
    updated = {url: {**snapshot.of(url), **changed} for url, changed in changes.items() if changed}
    return replace(snapshot, resources={**snapshot.resources, **updated}) if updated else snapshot


def _read_listener(resource: Resource) -> tuple[Resource, dict[str, _Chain]] | None:
    """Return the listener without its settings, and its proxies by the names of their extension configs."""
    if SETTINGS_CHAIN.encode() not in resource.body:
        return None
    listener, settings, proxies = Listener.FromString(resource.body), [], {}
    for index, chain in reversed(list(enumerate(listener.filter_chains))):
        if metadata := chain.metadata.filter_metadata.get(SETTINGS_CHAIN):
            settings.append(msgspec.json.decode(metadata.fields["json"].string_value, type=TcpMetricSettings))
            del listener.filter_chains[index]
    reporters = {entry.service: entry.reporters for entry in settings}
    callers = {
        alpn(caller): caller
        for entry in settings
        for caller in entry.callers
        for alpn in (caller_alpn, checked_alpn)
    }
    trust_domain = max((entry.trust_domain for entry in settings), default="")
    for chain in listener.filter_chains:
        if not chain.filters or not chain.filters[-1].config_discovery.default_config.Is(TcpProxy.DESCRIPTOR):
            continue
        match = chain.filter_chain_match
        sni = "".join(match.server_names)
        if is_mutual_tls := terminates_tls(chain) and sni.endswith(_TCP_SUFFIX):
            service = str(names.service_of(sni))
        else:
            service = next((word.partition(":")[0] for word in chain.name.split() if "/" in word), "")
        if service in reporters:
            proxies[chain.filters[-1].name] = _Chain(
                service=ServiceKey.parse(service),
                reporters=reporters[service],
                is_ingress=resource.name == names.ListenerName.INGRESS,
                is_mutual_tls=is_mutual_tls,
                is_forwarded=sni.endswith(forwarded_tcp_name(_TCP_SUFFIX)),
                caller=callers.get("".join(match.application_protocols), ""),
                trust_domain=trust_domain,
            )
    return make_resource(LISTENER, resource.name, listener), proxies


# Shared listeners are few and large.
_read_shared, _read_dedicated = (lru_cache(maxsize=size)(_read_listener) for size in (1 << 6, 1 << 13))


@lru_cache(maxsize=1 << 13)
def _with_loggers(resource: Resource, source: _Chain) -> Resource:
    config = TypedExtensionConfig.FromString(resource.body)
    proxy = TcpProxy.FromString(config.typed_config.value)
    proxy.access_log_options.flush_access_log_on_connected = True
    other_events = AccessLogFilter(log_type_filter=LogTypeFilter(types=[TcpUpstreamConnected], exclude=True))
    for log in proxy.access_log:
        _restrict(log, other_events)
    for metrics in source.reporters:
        proxy.access_log.extend(_build_loggers(proxy, metrics, source))
    config.typed_config.CopyFrom(pack(proxy))
    return make_resource(EXTENSION_CONFIG, resource.name, config)


def _build_loggers(proxy: TcpProxy, metrics: IstioMetrics, source: _Chain) -> Iterator[AccessLog]:
    routed = [proxy.cluster, *(cluster.name for cluster in proxy.weighted_clusters.clusters)]
    clusters = [name for name in routed if names.is_local_cluster(name) or names.egress_service(name)]
    internal = [name for name in clusters if not names.is_service_entry_host(names.service_of(name))]
    in_fleet = f"{_IS_CONNECTED} && xds.cluster_name in {internal}"
    is_verified = source.is_mutual_tls and proxy.upstream_connect_mode == ON_DOWNSTREAM_TLS_HANDSHAKE
    formats = {
        "reporter": metrics.reporter,
        **_source_formats(source, is_verified=is_verified),
        **_destination_formats(source.service, clusters, is_weighted=not proxy.cluster),
        "destination_cluster": _OWN_CLUSTER,
        "request_protocol": "tcp",
        "response_flags": "%RESPONSE_FLAGS%",
        "connection_security_policy": "mutual_tls" if source.is_mutual_tls else "none",
    }
    conditions = [_tried_to_connect()] if is_verified else []
    if metrics.reporter == "source":
        formats["connection_security_policy"] = UNKNOWN
        formats["destination_cluster"] = (
            f"%CEL(!({in_fleet}) ? '{UNKNOWN}'"
            f" : {_REACHED_GATEWAY} ? re.capture({_UPSTREAM_ID}, '{_GATEWAY}') : xds.node.cluster)%"
        )
    elif source.is_ingress:
        conditions.append(cel_filter(f"!{_REACHED_GATEWAY}"))
    elif internal:
        conditions.append(cel_filter(f"{in_fleet} && !{_REACHED_GATEWAY}"))
    else:
        return
    for event, log_type in enumerate((TcpUpstreamConnected, TcpConnectionEnd)):
        config = stats_pb2.Config(stat_prefix=STAT_NAMESPACE)
        for metric in (metric for metric in metrics.metrics if metric.name in _COUNTERS):
            name, *increments = _COUNTERS[metric.name]
            stat = stats_pb2.Config.Stat(name=f"istio_tcp_{name}_total", tags=labels.tags(metric, formats))
            config.counters.add(stat=stat, value_format=increments[event])
        log = AccessLog(name=STATS_LOGGER, typed_config=pack(config))
        log.filter.log_type_filter.types.append(log_type)
        for condition in conditions:
            _restrict(log, condition)
        yield log


def _restrict(log: AccessLog, condition: AccessLogFilter) -> None:
    both = AccessLogFilter()
    both.and_filter.filters.extend((log.filter, condition))
    log.filter.CopyFrom(both if log.HasField("filter") else condition)


def _tried_to_connect() -> AccessLogFilter:
    """Envoy also exposes the certificate of a failed handshake. An attempt proves a completed one."""
    tried = AccessLogFilter()
    tried.or_filter.filters.add().response_flag_filter.flags.extend(("NC", "NR", "UH", "UF", "UO", "URX"))
    tried.or_filter.filters.append(cel_filter("upstream.request_attempt_count > 0u"))
    return tried


def _source_formats(source: _Chain, *, is_verified: bool) -> dict[str, str]:
    cluster, domain = UNKNOWN if source.is_ingress else _OWN_CLUSTER, source.trust_domain
    if not is_verified:
        return {**labels.caller_labels(UNKNOWN), "source_cluster": cluster}
    if source.is_ingress and not source.is_forwarded:
        cluster, domain = labels.capture(PEER_ID, _GATEWAY), labels.capture(PEER_ID, "spiffe://([^/]+)/.*")
    # A policy can name any text, and Envoy would read a percent sign as the start of an operator.
    if re.fullmatch(r"[\w./-]+", source.caller):
        account = re.fullmatch("/ns/([^/]+)/sa/([^/]+)", source.caller)
        principal = f"spiffe://{domain}{source.caller}" if domain else UNKNOWN
        caller = labels.caller_labels(principal, *(account.groups() if account else ()))
    elif source.is_ingress:
        caller = labels.caller_labels(UNKNOWN)
    else:
        path = labels.capture(PEER_ID, "spiffe://[^/]+/(.*)")
        caller = labels.caller_labels(f"spiffe://{domain}/{path}", *labels.account_formats(PEER_ID))
    return {**caller, "source_cluster": cluster}


def _destination_formats(service: ServiceKey, clusters: list[str], *, is_weighted: bool) -> dict[str, str]:
    """A rejected connection has no Envoy cluster, so it names the service that the caller dialled."""
    dialled = labels.destination_labels(names.egress_cluster(service))
    routed = {cluster: labels.destination_labels(cluster) for cluster in clusters}
    if not is_weighted:
        return next(iter(routed.values()), dialled)
    formats = {}
    for label, default in dialled.items():
        others = {cluster: values[label] for cluster, values in routed.items() if values[label] != default}
        differs = f"has(xds.cluster_name) && xds.cluster_name in {list(others)}"
        formats[label] = f"%CEL({differs} ? {others}[xds.cluster_name] : '{default}')%" if others else default
    return formats
