# SPDX-License-Identifier: Apache-2.0
"""The fault filter that rejects the gateways that a drill names, even on the readiness path.

It has its own runtime keys (gtm.xds.gateway.drill_faults), so faults for all callers skip it.
"""

from envoy.extensions.filters.http.fault.v3 import fault_pb2
from envoy.extensions.filters.network.http_connection_manager.v3 import http_connection_manager_pb2 as hcm_pb2
from envoy.type.v3 import percent_pb2

from gtm.xds.resources.http_filters.feature import HttpFeature, IngressCallerKind, SharedChainContext
from gtm.xds.resources.names import ListenerName
from gtm.xds.resources.proto import pack

PARTITION_FILTER = "gtm.cut"


def _build_filters(context: SharedChainContext) -> list[hcm_pb2.HttpFilter]:
    if context.ingress_chain is not IngressCallerKind.GATEWAYS:
        return []
    config = fault_pb2.HTTPFault(
        abort=fault_pb2.FaultAbort(http_status=503, percentage=percent_pb2.FractionalPercent()),
        abort_percent_runtime=f"{PARTITION_FILTER}.percent",
        abort_http_status_runtime=f"{PARTITION_FILTER}.status",
    )
    return [hcm_pb2.HttpFilter(name=PARTITION_FILTER, typed_config=pack(config))]


FEATURE = HttpFeature(listeners=frozenset({ListenerName.INGRESS}), build_filters=_build_filters)
