# SPDX-License-Identifier: Apache-2.0
"""Builds the next response for one subscription from the latest snapshot. Pure.

Most responses contain only changes. State-of-the-world responses for clusters and listeners list every
resource, including those whose removal is deferred. gtm.xds.protocol.ordering decides the order of types.
"""

from collections.abc import Mapping

from envoy.config.endpoint.v3 import endpoint_pb2
from msgspec.structs import replace

from gtm.xds.protocol.ack_timeout import mark_response_pending
from gtm.xds.protocol.snapshot_index import IndexedSnapshot, TypeIndex
from gtm.xds.protocol.subscription import ClientImplementation, Variant, XdsResponse, XdsSubscription
from gtm.xds.resource import ENDPOINT, EXTENSION_CONFIG, Resource, digest_of, make_resource


def build_response(
    subscription: XdsSubscription, snapshot: IndexedSnapshot, *, nonce: str, allow_removals: bool = True
) -> tuple[XdsSubscription, XdsResponse | None]:
    """Build the response that is due, if any. If `allow_removals` is false, removals are deferred."""
    index = snapshot.of(subscription.type_url)
    if subscription.is_waiting_for_ack or (
        subscription.is_first_response_done and subscription.is_fully_sent(index)
    ):
        return subscription, None
    if subscription.sends_full_state:
        return _respond_with_full_state(subscription, index, nonce, allow_removals)
    return _respond_with_changes(subscription, snapshot, index, nonce, allow_removals)


def _respond_with_changes(
    subscription: XdsSubscription,
    snapshot: IndexedSnapshot,
    index: TypeIndex,
    nonce: str,
    allow_removals: bool,
) -> tuple[XdsSubscription, XdsResponse | None]:
    updates: dict[str, Resource] = {}
    removed: set[str] = set()
    deferred: set[str] = set()
    for name in subscription.names_to_compare(index):
        last_sent, latest = subscription.sent_resources.get(name), index.resources.get(name)
        must_send = name in subscription.names_to_resend
        if latest is not None:
            if subscription.needs_sending(name, latest):
                updates[name] = latest
        elif subscription.variant is Variant.DELTA:
            if last_sent is not None and not allow_removals:
                deferred.add(name)
            elif must_send or last_sent is not None:
                removed.add(name)
        elif must_send and _is_awaited_orphan(subscription, name, snapshot):
            if allow_removals or name not in subscription.initial_resource_names:
                updates[name] = make_resource(
                    ENDPOINT, name, endpoint_pb2.ClusterLoadAssignment(cluster_name=name)
                )
            else:
                deferred.add(name)
        else:
            removed.add(name)
    # Envoy applies extension configs until one fails, and its NACK may not say which.
    batch_size = 1 if subscription.type_url == EXTENSION_CONFIG else subscription.bisection_batch_size
    if batch_size and len(updates) > batch_size:
        later = list(updates)[batch_size:]
        deferred |= set(later)
        updates = {name: resource for name, resource in updates.items() if name not in later}
    sent = dict(subscription.sent_resources)
    for name in removed:
        sent.pop(name, None)
    sent.update(updates)
    is_delta = subscription.variant is Variant.DELTA
    is_first_wildcard = subscription.is_wildcard and not subscription.is_first_response_done
    response = None
    if updates or (removed and is_delta) or is_first_wildcard:
        response = XdsResponse(
            type_url=subscription.type_url,
            nonce=nonce,
            version=str(snapshot.position) if is_delta else index.version,
            resources=tuple(updates.values()),
            removed=tuple(sorted(removed)) if is_delta else (),
        )
    return _record_sent(subscription, index, response, sent, frozenset(deferred)), response


def _respond_with_full_state(
    subscription: XdsSubscription, index: TypeIndex, nonce: str, allow_removals: bool
) -> tuple[XdsSubscription, XdsResponse | None]:
    """Build a full-state CDS or LDS response, which still lists resources whose removal is deferred."""
    sent = subscription.sent_resources
    if (
        not subscription.is_first_response_done
        and subscription.is_wildcard
        and subscription.initial_version == index.version
    ):
        synced = replace(subscription, acked_resources=index.resources, is_first_response_done=True)
        return _record_sent(synced, index, None, index.resources, frozenset()), None
    wanted = {name: resource for name, resource in index.resources.items() if subscription.wants(name)}
    for name in [name for name, resource in wanted.items() if subscription.is_quarantined(resource)]:
        # A NACKed resource keeps its last ACKed version, or is omitted if it has none.
        wanted.pop(name)
        if name in subscription.acked_resources:
            wanted[name] = subscription.acked_resources[name]
    removed = {name: resource for name, resource in sent.items() if name not in wanted}
    has_updates = any(
        name in subscription.names_to_resend or name not in sent or sent[name].version != resource.version
        for name, resource in wanted.items()
    )
    # A client that sends a version has resources, so it needs a response even if all were removed.
    may_hold_removed = allow_removals and subscription.initial_version != ""
    needs_first_response = not subscription.is_first_response_done and (
        subscription.is_wildcard or bool(wanted) or may_hold_removed
    )
    if not (has_updates or needs_first_response or (removed and allow_removals)):
        return _record_sent(subscription, index, None, sent, frozenset(removed)), None
    content = wanted if allow_removals else wanted | removed
    response = XdsResponse(
        type_url=subscription.type_url,
        nonce=nonce,
        version=digest_of(content.values()),
        resources=tuple(content[name] for name in sorted(content)),
    )
    deferred = frozenset() if allow_removals else frozenset(removed)
    return _record_sent(subscription, index, response, content, deferred), response


def _record_sent(
    subscription: XdsSubscription,
    index: TypeIndex,
    response: XdsResponse | None,
    all_sent_resources: Mapping[str, Resource],
    deferred_names: frozenset[str],
) -> XdsSubscription:
    # Fully synced streams share the snapshot's mapping, so 500 streams need only one copy.
    shared = (
        index.resources
        if len(all_sent_resources) == len(index.resources) and all_sent_resources == index.resources
        else all_sent_resources
    )
    updated = replace(
        subscription,
        sent_resources=shared,
        last_compared_serial=index.change_serial,
        names_to_resend=subscription.names_to_resend & deferred_names,
        deferred_names=deferred_names,
    )
    if subscription.quarantined_versions:
        updated = _release_quarantine(updated, index)
    if response is None:
        return updated
    return mark_response_pending(replace(updated, is_first_response_done=True), response)


def _release_quarantine(subscription: XdsSubscription, index: TypeIndex) -> XdsSubscription:
    """Release the quarantined resources that have since been changed or removed."""
    remaining = {
        name: resource.version
        for name in subscription.quarantined_versions
        if (resource := index.resources.get(name)) is not None and subscription.is_quarantined(resource)
    }
    return replace(
        subscription,
        quarantined_versions=remaining,
        unresolved_nack=subscription.unresolved_nack if remaining else None,
    )


def _is_awaited_orphan(subscription: XdsSubscription, resource_name: str, snapshot: IndexedSnapshot) -> bool:
    """Return whether the client would keep waiting for the endpoints of a removed cluster.

    Other clients need no response (xDS, "Knowing When a Requested Resource Does Not Exist").
    """
    client_waits = (
        subscription.client_kind is ClientImplementation.ENVOY
        or resource_name in subscription.initial_resource_names
    )
    return client_waits and subscription.type_url == ENDPOINT and resource_name not in snapshot.endpoint_names
