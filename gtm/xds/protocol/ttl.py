# SPDX-License-Identifier: Apache-2.0
"""Heartbeat responses that renew resources with a TTL before the client drops them (xDS, "TTL"). Pure.

A heartbeat lists the client's resources at their current versions, without bodies, so it is not an update.
gtm.xds.server.stream schedules heartbeats, and gtm.xds.protocol.messages detects TTL support.
"""

from collections.abc import Iterator

from gtm.xds.protocol.ack_timeout import mark_response_pending
from gtm.xds.protocol.ordering import XdsStreamState
from gtm.xds.protocol.subscription import XdsResponse, XdsSubscription
from gtm.xds.resource import Resource

HEARTBEATS_PER_TTL = 3
"""Heartbeats per TTL. Two can be late before the client drops a resource."""


def shortest_ttl_s(state: XdsStreamState) -> float | None:
    """Return the shortest TTL among the client's resources, or None if no resource has a TTL."""
    resources = (
        resource
        for subscription in state.subscriptions_by_type.values()
        for resource in _resources_with_ttl(subscription)
    )
    return min((resource.ttl_s for resource in resources if resource.ttl_s is not None), default=None)


def has_ttl_in_flight(state: XdsStreamState, type_url: str) -> bool:
    """Return whether an in-flight response of this type starts a TTL once the client accepts it."""
    subscription = state.subscriptions_by_type.get(type_url)
    sent = subscription.unacked_responses if subscription is not None else ()
    return any(
        resource.ttl_s is not None
        for response in sent
        if not response.heartbeat
        for resource in response.resources
    )


def heartbeat(state: XdsStreamState, type_url: str, nonce: str) -> tuple[XdsStreamState, XdsResponse | None]:
    """Build the heartbeat for one type. It is None if no resource has a TTL or an ACK is awaited."""
    subscription = state.subscriptions_by_type[type_url]
    expiring = tuple(_resources_with_ttl(subscription))
    if not expiring or subscription.is_waiting_for_ack:
        return state, None
    response = XdsResponse(type_url=type_url, nonce=nonce, version="", resources=expiring, heartbeat=True)
    return state.with_subscription(mark_response_pending(subscription, response)), response


def _resources_with_ttl(subscription: XdsSubscription) -> Iterator[Resource]:
    """Yield the ACKed resources that have a TTL and have not been replaced or removed since."""
    for name, resource in subscription.acked_resources.items():
        if resource.ttl_s is not None and subscription.sent_resources.get(name) == resource:
            yield resource
