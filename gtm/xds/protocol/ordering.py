# SPDX-License-Identifier: Apache-2.0
"""Orders the responses on one ADS stream so that updates are make-before-break. Pure.

Types are sent in PUSH_ORDER (xDS, "Eventual consistency considerations"), with these conditions:

| Update | Waits until |
|---|---|
| listeners, routes | all new and changed clusters have been sent |
| routes | all changed extension configs have been sent, because routes name JWT requirements |
| removal of secrets, clusters, endpoints | the subscribed listeners and routes are done |
| the assignment marker | every other subscribed type has been sent, including removals |

A type is done when it has been ACKed, or sent twice without a reply. Endpoints and secrets never wait for the
CDS ACK, because the client ACKs a warming cluster only after it has received them.
"""

from collections.abc import Mapping

import msgspec
from msgspec.structs import replace

from gtm.xds.protocol.response import build_response
from gtm.xds.protocol.snapshot_index import IndexedSnapshot, eds_resource_name
from gtm.xds.protocol.subscription import (
    AckResult,
    ClientImplementation,
    ParsedXdsRequest,
    Variant,
    XdsResponse,
    XdsSubscription,
    apply_request,
    mark_for_resend,
)
from gtm.xds.resource import (
    ASSIGNMENT,
    CLUSTER,
    ENDPOINT,
    EXTENSION_CONFIG,
    LISTENER,
    PUSH_ORDER,
    ROUTE,
    SECRET,
)

_REFER_TO_CLUSTERS = frozenset({LISTENER, ROUTE})
_REFERRED_TO = frozenset({SECRET, CLUSTER, ENDPOINT})


class XdsStreamState(msgspec.Struct, frozen=True, kw_only=True):
    variant: Variant
    client_kind: ClientImplementation = ClientImplementation.ENVOY
    subscriptions_by_type: Mapping[str, XdsSubscription] = msgspec.field(default_factory=dict)

    def with_subscription(self, subscription: XdsSubscription) -> XdsStreamState:
        return replace(
            self, subscriptions_by_type={**self.subscriptions_by_type, subscription.type_url: subscription}
        )


def handle_stream_request(
    state: XdsStreamState, request: ParsedXdsRequest
) -> tuple[XdsStreamState, AckResult]:
    if request.type_url == ASSIGNMENT:
        for earlier in state.subscriptions_by_type.values():
            if earlier.type_url == ASSIGNMENT:
                continue
            if any(response.nonce == request.nonce for response in earlier.unacked_responses):
                # This response came with the marker (`closing_marker`). Agents NACK only whole assignments.
                ack = ParsedXdsRequest(type_url=earlier.type_url, nonce=request.nonce)
                state, _ = handle_stream_request(state, ack)
    existing = state.subscriptions_by_type.get(request.type_url)
    subscription, ack_result = apply_request(existing, request, state.variant, state.client_kind)
    clusters = state.subscriptions_by_type.get(CLUSTER)
    if existing is None and request.type_url == ENDPOINT and clusters is not None:
        # Clusters already sent on this stream need their endpoints. Those known only by version do not.
        sent = (cluster for cluster in clusters.sent_resources.values() if cluster.body)
        subscription = mark_for_resend(
            subscription, [name for cluster in sent if (name := eds_resource_name(cluster))]
        )
    return state.with_subscription(subscription), ack_result


def may_need_response(state: XdsStreamState, snapshot: IndexedSnapshot) -> bool:
    """Return whether `next_response` may have work now or soon. After most requests it has none."""
    return any(_is_behind(subscription, snapshot) for subscription in state.subscriptions_by_type.values())


def _is_behind(subscription: XdsSubscription, snapshot: IndexedSnapshot) -> bool:
    return not (
        subscription.is_first_response_done and subscription.is_fully_sent(snapshot.of(subscription.type_url))
    )


def next_response(
    state: XdsStreamState, snapshot: IndexedSnapshot, nonce: str
) -> tuple[XdsStreamState, XdsResponse | None]:
    """Return the next response, if any. Call it repeatedly with the latest snapshot until there is none."""
    made_progress = True
    while made_progress:
        made_progress = False
        for type_url in _type_send_order(state):
            before = state.subscriptions_by_type[type_url]
            if not _is_behind(before, snapshot) or not _may_send(state, snapshot, type_url):
                continue
            after, response = build_response(
                before, snapshot, nonce=nonce, allow_removals=_may_remove(state, snapshot, type_url)
            )
            if after is not before:
                state = state.with_subscription(after)
            if response is not None:
                return _resend_endpoints(state, before, response), response
            # A type that turned out to be in sync without a response may unblock an earlier type.
            made_progress |= (after.last_compared_serial, after.names_to_resend, after.deferred_names) != (
                before.last_compared_serial,
                before.names_to_resend,
                before.deferred_names,
            )
    return state, None


def closing_marker(
    state: XdsStreamState, snapshot: IndexedSnapshot, last_response: XdsResponse
) -> tuple[XdsStreamState, XdsResponse | None]:
    """Return the marker if nothing else is due after the response, so that both share one message and nonce.

    Messages account for most of a manager's cost per change. Removed names carry no type URL, so a response
    with removals is sent alone.
    """
    if last_response.removed or not last_response.resources or last_response.type_url == ASSIGNMENT:
        return state, None
    if not _may_send(state, snapshot, ASSIGNMENT):
        return state, None
    after, marker = next_response(state, snapshot, last_response.nonce)
    can_join = marker is not None and marker.type_url == ASSIGNMENT and marker.resources
    return (after, marker) if can_join else (state, None)


def _type_send_order(state: XdsStreamState) -> list[str]:
    known = [type_url for type_url in PUSH_ORDER if type_url in state.subscriptions_by_type]
    return known + [type_url for type_url in state.subscriptions_by_type if type_url not in PUSH_ORDER]


def _may_send(state: XdsStreamState, snapshot: IndexedSnapshot, type_url: str) -> bool:
    configs = state.subscriptions_by_type.get(EXTENSION_CONFIG)
    if (
        type_url == ROUTE
        and configs is not None
        and configs.has_unsent_updates(snapshot.of(EXTENSION_CONFIG))
    ):
        return False
    if type_url in _REFER_TO_CLUSTERS:
        return not _lacks_clusters(state, snapshot)
    if type_url == ASSIGNMENT:
        others = (
            subscription
            for subscription in state.subscriptions_by_type.values()
            if subscription.type_url != ASSIGNMENT
        )
        return all(subscription.is_fully_sent(snapshot.of(subscription.type_url)) for subscription in others)
    return True


def _lacks_clusters(state: XdsStreamState, snapshot: IndexedSnapshot) -> bool:
    clusters = state.subscriptions_by_type.get(CLUSTER)
    return clusters is not None and clusters.has_unsent_updates(snapshot.of(CLUSTER))


def _may_remove(state: XdsStreamState, snapshot: IndexedSnapshot, type_url: str) -> bool:
    if type_url not in _REFERRED_TO:
        return True
    if type_url == ENDPOINT and _lacks_clusters(state, snapshot):
        # Avoid a deadlock: routes wait for clusters, and the CDS ACK may wait for this response.
        return True
    referring = (state.subscriptions_by_type.get(referring_type) for referring_type in _REFER_TO_CLUSTERS)
    return all(
        subscription is None or subscription.is_done(snapshot.of(subscription.type_url))
        for subscription in referring
    )


def _resend_endpoints(
    state: XdsStreamState, subscription_before_send: XdsSubscription, response: XdsResponse
) -> XdsStreamState:
    """Resend the endpoints of changed clusters. Envoy needs them to finish warming, even if unchanged."""
    endpoints = state.subscriptions_by_type.get(ENDPOINT)
    if response.type_url != CLUSTER or endpoints is None or not endpoints.subscribed_names:
        return state
    changed = [
        cluster
        for cluster in response.resources
        if cluster.name not in subscription_before_send.sent_resources
        or subscription_before_send.sent_resources[cluster.name].version != cluster.version
    ]
    names = [
        name
        for cluster in changed
        if (name := eds_resource_name(cluster)) and name in endpoints.subscribed_names
    ]
    return state.with_subscription(mark_for_resend(endpoints, names))
