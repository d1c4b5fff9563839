# SPDX-License-Identifier: Apache-2.0
"""Reports the sync state of a client's resources, and compares them with Envoy's config dump. Pure.

gtm.xds.server.csds and the CLI fetch the data. The contents of secrets are never included.
"""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from typing import Any

from envoy.config.endpoint.v3 import endpoint_pb2
from envoy.config.listener.v3 import listener_pb2
from google.protobuf import json_format

from gtm.xds.protocol.ordering import XdsStreamState
from gtm.xds.protocol.snapshot_index import IndexedSnapshot, TypeIndex
from gtm.xds.protocol.subscription import XdsSubscription
from gtm.xds.resource import CLUSTER, ENDPOINT, LISTENER, ROUTE, SECRET, Resource
from gtm.xds.resources.cluster.endpoints import real_address
from gtm.xds.server._handshake_log import without_log
from gtm.xds.server._socket_options import without_options

_Json = Mapping[str, Any]
"""A JSON response from Envoy's admin interface."""

SYNCED, STALE, ERROR, NOT_SENT, ABSENT = "SYNCED", "STALE", "ERROR", "NOT_SENT", "DOES_NOT_EXIST"


DUMPED = frozenset({CLUSTER, ENDPOINT, LISTENER, ROUTE, SECRET})
"""The resource types in Envoy's config dump."""


@dataclass(frozen=True, slots=True, kw_only=True)
class XdsResourceSyncStatus:
    """The sync state of one resource on one client."""

    type_url: str
    name: str
    sync_state: str
    sent_version: str = ""
    """The last version sent, or empty if there is none."""
    latest_version: str = ""
    """The latest version, or empty if the resource no longer exists."""
    nack_message: str = ""
    """The NACK message."""
    sent_body: bytes | None = field(default=None, repr=False)


@dataclass(frozen=True, slots=True, kw_only=True)
class DumpedResource:
    """A resource in Envoy's config dump.

    EDS resources have no version there, so `priority_address_pairs` lists their (priority, host:port) pairs
    instead. `listener_json` is the content of a listener.
    """

    version: str = ""
    warming: bool = False
    priority_address_pairs: frozenset[tuple[int, str]] = frozenset()
    listener_json: _Json | None = field(default=None, repr=False, hash=False)


def resource_statuses(
    state: XdsStreamState, latest_snapshot: IndexedSnapshot | None
) -> Iterator[XdsResourceSyncStatus]:
    """Yield the status of each resource that the stream requested or was sent, sorted by type and name."""
    for type_url, subscription in sorted(state.subscriptions_by_type.items()):
        index = latest_snapshot.of(type_url) if latest_snapshot else TypeIndex()
        wanted = {name for name in index.resources if subscription.wants(name)}
        for name in sorted(wanted | subscription.sent_resources.keys() | subscription.subscribed_names):
            yield _resource_status(subscription, name, index.resources.get(name))


def mark_rejected_statuses(
    statuses: Iterable[XdsResourceSyncStatus], nack_by_type_and_name: Mapping[tuple[str, str], str]
) -> Iterator[XdsResourceSyncStatus]:
    """Mark the rows with a NACK message as errors, even though the client has ACKed a reverted version."""
    for status in statuses:
        nack_message = nack_by_type_and_name.get((status.type_url, status.name))
        yield (
            status
            if nack_message is None
            else replace(status, sync_state=ERROR, nack_message=status.nack_message or nack_message)
        )


def _resource_status(
    subscription: XdsSubscription, resource_name: str, latest_resource: Resource | None
) -> XdsResourceSyncStatus:
    sent, accepted = (
        subscription.sent_resources.get(resource_name),
        subscription.acked_resources.get(resource_name),
    )
    nack = subscription.unresolved_nack
    is_nacked = (
        nack is not None
        and sent is not None
        and nack.rejected_version_by_name.get(resource_name) == sent.version
    )
    is_quarantined = latest_resource is not None and subscription.is_quarantined(latest_resource)
    if is_nacked or is_quarantined:
        state = ERROR
    elif latest_resource is None:
        state = ABSENT if sent is None and accepted is None else STALE
    elif sent is None:
        state = NOT_SENT
    else:
        synced = (
            sent.version == latest_resource.version
            and accepted is not None
            and accepted.version == sent.version
        )
        state = SYNCED if synced else STALE
    return XdsResourceSyncStatus(
        type_url=subscription.type_url,
        name=resource_name,
        sync_state=state,
        sent_version=sent.version if sent else "",
        latest_version=latest_resource.version if latest_resource else "",
        nack_message=nack.message if nack and (is_nacked or is_quarantined) else "",
        sent_body=sent.body if sent and subscription.type_url != SECRET else None,
    )


def parse_config_dump(dump: _Json) -> dict[tuple[str, str], DumpedResource]:
    """Parse the dynamic resources in `/config_dump?include_eds`, keyed by type URL and name."""
    resources: dict[tuple[str, str], DumpedResource] = {}
    without_eds = set()
    for section in dump.get("configs", ()):
        for warming, entry in _entries(section, "clusters"):
            cluster = _dumped_resource(without_options(entry), warming)
            resources.setdefault((CLUSTER, entry["cluster"]["name"]), cluster)
            if "eds_cluster_config" not in entry["cluster"]:
                without_eds.add((ENDPOINT, entry["cluster"]["name"]))
        for entry in section.get("dynamic_listeners", ()):
            for key in ("active_state", "warming_state"):
                if key in entry:
                    listener = _dumped_resource(
                        without_log(without_options(entry[key])), key == "warming_state"
                    )
                    resources.setdefault((LISTENER, entry["name"]), listener)
        for entry in section.get("dynamic_route_configs", ()):
            resources[ROUTE, entry["route_config"]["name"]] = _dumped_resource(entry, warming=False)
        for warming, entry in _entries(section, "secrets"):
            resources.setdefault((SECRET, entry["name"]), _dumped_resource(entry, warming))
        for entry in section.get("dynamic_endpoint_configs", ()):
            assignment = entry["endpoint_config"]
            endpoints = frozenset(_addresses(assignment.get("endpoints", ())))
            resources[ENDPOINT, assignment.get("cluster_name", "")] = DumpedResource(
                priority_address_pairs=endpoints
            )
    # Envoy also dumps the hosts of static, DNS and ORIGINAL_DST clusters, which are not xDS resources.
    return {key: resource for key, resource in resources.items() if key not in without_eds}


def _entries(config_dump_section: _Json, plural_type: str) -> Iterator[tuple[bool, _Json]]:
    for warming, key in ((False, f"dynamic_active_{plural_type}"), (True, f"dynamic_warming_{plural_type}")):
        for entry in config_dump_section.get(key, ()):
            yield warming, entry


def _dumped_resource(config_dump_entry: _Json, warming: bool) -> DumpedResource:
    return DumpedResource(
        version=config_dump_entry.get("version_info", ""),
        warming=warming,
        listener_json=config_dump_entry.get("listener"),
    )


def _addresses(locality_lb_endpoints: Iterable[_Json]) -> Iterator[tuple[int, str]]:
    for locality in locality_lb_endpoints:
        for endpoint in locality.get("lb_endpoints", ()):
            address = endpoint["endpoint"]["address"]
            socket = address.get("socket_address", {})
            path = address.get("pipe", {}).get("path", str(address))
            text = f"{socket.get('address')}:{socket.get('port_value')}" if socket else path
            internal = address.get("envoy_internal_address", {})
            yield locality.get("priority", 0), internal.get("endpoint_id", text)


def describe_difference(status: XdsResourceSyncStatus, dumped: DumpedResource | None) -> str:
    """Describe how the client's resource differs from the desired one. Return "" if they match."""
    if dumped is None:
        return "" if status.sync_state == ABSENT or not status.latest_version else "is missing"
    if not status.latest_version:
        return "should have been removed"
    if dumped.warming:
        return "is warming: it waits for endpoints or secrets"
    if status.type_url == ENDPOINT:
        return _endpoints_difference(status, dumped)
    if _content_hash(dumped.version) == _content_hash(status.latest_version) or _is_wanted_listener(
        status, dumped
    ):
        return ""
    return f"has version {dumped.version or 'none'}, expected {status.latest_version}"


def _is_wanted_listener(status: XdsResourceSyncStatus, dumped: DumpedResource) -> bool:
    """Compare a listener by content. When only its filter chains change, Envoy updates it in place and keeps
    the old version (`ListenerImpl::newListenerWithFilterChain`). The caller has imported the dump's types."""
    if (
        dumped.listener_json is None
        or status.sent_body is None
        or status.sent_version != status.latest_version
    ):
        return False
    try:
        loaded = json_format.ParseDict(
            dict(dumped.listener_json), listener_pb2.Listener(), ignore_unknown_fields=True
        )
        sent = listener_pb2.Listener.FromString(status.sent_body)
        return bool(json_format.MessageToDict(loaded) == json_format.MessageToDict(sent))
    except json_format.Error, TypeError:
        return False  # One of the two has an extension whose type is unknown here.


def _content_hash(version: str) -> str:
    """Return the content hash in a version. A phased update appends a serial when routes return to
    earlier content, and Envoy keeps the version under which it first accepted that content."""
    return version.partition(".")[0]


def _endpoints_difference(status: XdsResourceSyncStatus, dumped: DumpedResource) -> str:
    assignment = endpoint_pb2.ClusterLoadAssignment.FromString(status.sent_body or b"")
    sent = {
        (locality.priority, real_address(endpoint))
        for locality in assignment.endpoints
        for endpoint in locality.lb_endpoints
    }
    differences = [f"lacks {address}" for _, address in sorted(sent - dumped.priority_address_pairs)]
    differences += [
        f"has unexpected endpoint {address}" for _, address in sorted(dumped.priority_address_pairs - sent)
    ]
    return ", ".join(differences)
