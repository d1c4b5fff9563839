# SPDX-License-Identifier: Apache-2.0
"""The fault injection filter, which does nothing unless a route or a lab drill configures it."""

from envoy.config.route.v3 import route_components_pb2
from envoy.extensions.filters.common.fault.v3 import fault_pb2 as delay_pb2
from envoy.extensions.filters.http.fault.v3 import fault_pb2
from envoy.extensions.filters.network.http_connection_manager.v3 import http_connection_manager_pb2 as hcm_pb2
from envoy.type.v3 import percent_pb2

from gtm.model.traffic import HttpRoutingRule
from gtm.xds.resources.http_filters.feature import OUTBOUND_LISTENERS, HttpFeature
from gtm.xds.resources.proto import pack, proto_duration
from gtm.xds.resources.route.route_actions import parts_per_million

FAULT_FILTER = "envoy.filters.http.fault"


def build_fault_filter() -> hcm_pb2.HttpFilter:
    # Lab drills enable faults through runtime keys. Envoy reads those only if `delay` and `abort` are set.
    never = percent_pb2.FractionalPercent()
    config = fault_pb2.HTTPFault(
        delay=delay_pb2.FaultDelay(fixed_delay=proto_duration(1.0), percentage=never),
        abort=fault_pb2.FaultAbort(http_status=503, percentage=never),
    )
    return hcm_pb2.HttpFilter(name=FAULT_FILTER, typed_config=pack(config))


def configure_route(route: route_components_pb2.Route, rule: HttpRoutingRule) -> None:
    fault = rule.fault
    if fault is None:
        return
    config = fault_pb2.HTTPFault()
    if fault.delay_per_million:
        config.delay.fixed_delay.CopyFrom(proto_duration(fault.delay_s))
        config.delay.percentage.CopyFrom(parts_per_million(fault.delay_per_million))
    if fault.abort_per_million:
        config.abort.percentage.CopyFrom(parts_per_million(fault.abort_per_million))
        if fault.abort_grpc_status is not None:
            config.abort.grpc_status = fault.abort_grpc_status
        else:
            config.abort.http_status = fault.abort_status or 503
    route.typed_per_filter_config[FAULT_FILTER].CopyFrom(pack(config))


FEATURE = HttpFeature(
    listeners=OUTBOUND_LISTENERS,
    build_filters=lambda _context: [build_fault_filter()],
    configure_route=configure_route,
)
