# SPDX-License-Identifier: Apache-2.0
"""Overload protection: Envoy's adaptive concurrency filter in front of a service's local endpoints.

The filter has no per-route settings and must see only the latency of local endpoints. It therefore runs in an
internal listener that the egress, public and ingress listeners share. A shed request gets a 503 without a
failure header, so no gateway retries it and the overload does not spread to other clusters.

Envoy's gradient controller sets the limit:
https://www.envoyproxy.io/docs/envoy/latest/configuration/http/http_filters/adaptive_concurrency_filter
"""

from typing import Final

from envoy.config.cluster.v3 import cluster_pb2
from envoy.extensions.filters.http.adaptive_concurrency.v3 import adaptive_concurrency_pb2
from envoy.extensions.filters.network.http_connection_manager.v3 import http_connection_manager_pb2 as hcm_pb2

from gtm.model.document.resilience import AdaptiveConcurrency
from gtm.xds.resource import CLUSTER, Resource, make_resource
from gtm.xds.resources import names
from gtm.xds.resources.listener import internal
from gtm.xds.resources.listener.local_replies import MARKERS
from gtm.xds.resources.proto import pack, proto_duration

_UPDATE_S = 0.25
_REMEASURE_S = 3600.0
"""Measuring the baseline sheds load, so it is rare. Envoy also measures if the limit stays minimal."""
_TOLERANCE_PERCENT = 25.0
"""The limit falls once the median latency is this far above the baseline."""
_CONNECTION_FIELDS: Final = (
    "connect_timeout",
    "circuit_breakers",
    "transport_socket",
    "upstream_connection_options",
    "upstream_bind_config",
)


def limiter_resources(local_cluster: cluster_pb2.Cluster) -> tuple[Resource, ...]:
    """Build the internal listener and cluster that protect the endpoints of a local cluster."""
    name = names.limiter_listener(local_cluster.name)
    settings = AdaptiveConcurrency.model_validate_json(
        local_cluster.metadata.filter_metadata[names.CONCURRENCY_METADATA].fields["settings"].string_value
    )
    route = internal.route_to(name)
    route.response_headers_to_remove.extend(MARKERS)
    cluster = internal.original_destination(name)
    for field in _CONNECTION_FIELDS:
        if local_cluster.HasField(field):
            getattr(cluster, field).CopyFrom(getattr(local_cluster, field))
    cluster.typed_extension_protocol_options.MergeFrom(local_cluster.typed_extension_protocol_options)
    return internal.listener(name, [route], [_filter(settings)]), make_resource(CLUSTER, name, cluster)


def _filter(settings: AdaptiveConcurrency) -> hcm_pb2.HttpFilter:
    config = adaptive_concurrency_pb2.AdaptiveConcurrency()
    limit = config.gradient_controller_config.concurrency_limit_params
    limit.max_concurrency_limit.value = settings.max_concurrency
    limit.concurrency_update_interval.CopyFrom(proto_duration(_UPDATE_S))
    baseline = config.gradient_controller_config.min_rtt_calc_params
    baseline.min_concurrency.value = settings.min_concurrency
    baseline.buffer.value = _TOLERANCE_PERCENT
    if settings.baseline_latency is not None:
        baseline.fixed_value.CopyFrom(proto_duration(settings.baseline_latency))
    else:
        baseline.interval.CopyFrom(proto_duration(_REMEASURE_S))
        baseline.request_count.value = settings.min_concurrency
    return hcm_pb2.HttpFilter(name="envoy.filters.http.adaptive_concurrency", typed_config=pack(config))
