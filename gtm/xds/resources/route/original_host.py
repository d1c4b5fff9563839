# SPDX-License-Identifier: Apache-2.0
"""Restores the Host of an intercepted call when it leaves the first gateway.

A sidecar names the service in the authority, and sends the caller's Host in a header. That Host therefore
never selects a service, a port or a route. It is not restored if a policy tests the Host, because the server
would then receive a value that the policy has not seen.
"""

from envoy.config.route.v3 import route_components_pb2

from gtm.model.security import AccessCondition, AttributeMatch, Not
from gtm.xds.resources import names
from gtm.xds.resources.http_filters.feature import HostContext, HttpFeature
from gtm.xds.resources.names import CALLER_METADATA, SERVICE_HEADER, ListenerName
from gtm.xds.resources.route.route_actions import header_value_option

ORIGINAL_HEADER = "x-gtm-original"
"""`ADDRESS:PORT/HOST`: where the caller connected to, and its Host if the server should see it."""
HOST_HEADER = "x-gtm-host"
"""The first gateway's input for the rewrite. Envoy cannot remove it afterwards, so the next proxy does."""
HOST_KEY, AUTHORITY_KEY = "host", "authority"
"""Metadata keys of an intercepted call: the caller's Host, and the authority that selected the service."""
HOST_PATTERN = r"[\w.:~%\[\]-]+"
_HOST_HEADERS = frozenset({":authority", "host"})


def _configure_virtual_host(host: route_components_pb2.VirtualHost, context: HostContext) -> None:
    if context.service.callers.workload_trust is None or context.service.is_external:
        return
    if _access_depends_on_host(context) or _ingress_limits_depend_on_host(context):
        return
    host_header = header_value_option(HOST_HEADER, f"%DYNAMIC_METADATA({CALLER_METADATA}:{HOST_KEY})%")
    service_header = header_value_option(
        SERVICE_HEADER, f"%DYNAMIC_METADATA({CALLER_METADATA}:{AUTHORITY_KEY})%"
    )
    for route in host.routes:
        action = route.route
        if not route.HasField("route") or action.WhichOneof("host_rewrite_specifier"):
            continue
        weighted = action.weighted_clusters.clusters
        if any(map(_is_external, [entry.name for entry in weighted] or [action.cluster])):
            continue
        # Without the metadata, Envoy skips the headers and the rewrite. `host_rewrite` would write "-".
        route.request_headers_to_remove.append(HOST_HEADER)
        route.request_headers_to_add.append(host_header)
        action.host_rewrite_header = HOST_HEADER
        for target in weighted or [route]:
            if SERVICE_HEADER in target.request_headers_to_remove:
                target.request_headers_to_add.append(service_header)


def _is_external(envoy_cluster_name: str) -> bool:
    """Return whether a cluster is a ServiceEntry host, where a caller's Host could select another site."""
    return "." in names.service_of(envoy_cluster_name).name


def _access_depends_on_host(context: HostContext) -> bool:
    destinations = context.service.destinations
    others = (*destinations.request_policies, *(security for _, security in destinations.mirror_security))
    return any(
        _tests_host(policy.condition)
        for security in (context.port.security.requests, *others)
        for policy in (*security.deny, *(security.allow or ()))
    )


def _tests_host(condition: AccessCondition) -> bool:
    if isinstance(condition, AttributeMatch):
        return not _HOST_HEADERS.isdisjoint(condition.header_or_claim_path)
    if isinstance(condition, Not):
        return _tests_host(condition.condition)
    return any(map(_tests_host, condition.conditions))


def _ingress_limits_depend_on_host(context: HostContext) -> bool:
    headers: set[str] = set()
    for limit in context.service.rate_limits.limits:
        if "ingress" in limit.listeners:
            headers.update(limit.bucket_key_headers)
            headers.update(match.name for matches in (limit.matches, *limit.exemptions) for match in matches)
    return not _HOST_HEADERS.isdisjoint(headers)


FEATURE = HttpFeature(
    listeners=frozenset({ListenerName.EGRESS}), configure_virtual_host=_configure_virtual_host
)
