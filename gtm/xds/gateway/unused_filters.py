# SPDX-License-Identifier: Apache-2.0
"""Makes the requests of a shared listener skip the HTTP filters that their route does not configure. Pure.

Envoy runs a `disabled` filter only if the request's route or virtual host has a config for it, so a service
can start to use a filter without a change to the listener. Envoy decides this once, from the first route that
matches. A filter must therefore stay enabled if an earlier filter can select another route:

- A filter from an EnvoyFilter or a WasmPlugin can select any route, and so can IP tagging.
- On the egress and public listeners, JWT claims can select another route of the same virtual host. Such hosts
  enable the fault and rate limit filters (gtm.xds.resources.http_filters.jwt_discovery). Authorization always
  runs there, because during an upgrade or a rollback the routes can come from an agent that enables nothing.
"""

from collections.abc import Sequence

from envoy.config.listener.v3.listener_pb2 import Listener
from envoy.extensions.filters.network.http_connection_manager.v3.http_connection_manager_pb2 import HttpFilter

from gtm.xds.resources.http_filters.cors import CORS_FILTER, build_cors_filter
from gtm.xds.resources.http_filters.drill_partition import PARTITION_FILTER
from gtm.xds.resources.http_filters.fault import FAULT_FILTER, build_fault_filter
from gtm.xds.resources.http_filters.jwt_authn_rbac import ACCESS_FILTER, JWT_FILTER
from gtm.xds.resources.http_filters.local_ratelimit import LIMIT_FILTER, build_rate_limit_filter
from gtm.xds.resources.listener.filter_inspection import connection_managers, is_protected_filter
from gtm.xds.resources.names import WASM_FILTERS, ListenerName
from gtm.xds.resources.proto import pack

_UNPATCHED_FILTERS: Sequence[HttpFilter] = (
    build_cors_filter(),
    build_fault_filter(),
    build_rate_limit_filter(),
)
"""The filters that an EnvoyFilter may change, as gtm builds them."""


def disable_unused_filters(listener: Listener, *, allows_drill_faults: bool) -> None:
    """Disable the filters that act only on the routes that configure them."""
    optional_names = {CORS_FILTER, LIMIT_FILTER, f"{JWT_FILTER}.{listener.name}"}
    if listener.name == ListenerName.INGRESS:
        optional_names.add(ACCESS_FILTER)
    if not allows_drill_faults:  # drills use runtime keys, which cannot enable a filter
        optional_names |= {FAULT_FILTER, PARTITION_FILTER}
    for network_filter, manager in connection_managers(listener):
        for http_filter in manager.http_filters:
            if _may_select_any_route(http_filter, listener.name):
                break
            if http_filter.name in optional_names:
                http_filter.disabled = True
        network_filter.typed_config.CopyFrom(pack(manager))


def _may_select_any_route(http_filter: HttpFilter, listener_name: str) -> bool:
    if http_filter.name.startswith(WASM_FILTERS):
        return True
    return not is_protected_filter(http_filter.name, listener_name) and http_filter not in _UNPATCHED_FILTERS
