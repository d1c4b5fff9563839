# SPDX-License-Identifier: Apache-2.0
"""Handles clients that ACK late or never. Pure; gtm.xds.server.stream runs the timers.

xDS matches each ACK or NACK to a response by nonce. It defines no timeout, and a server may send the next
response before the previous one is acknowledged.
"""

from msgspec.structs import replace

from gtm.xds.protocol.subscription import Subscription, XdsResponse, mark_for_resend

MAX_RESPONSES_IN_FLIGHT = 16
"""Maximum number of in-flight responses tracked per type. Older ones count as ACKed with the next one."""


def mark_response_pending(subscription: Subscription, response: XdsResponse) -> Subscription:
    """Record a response as in flight. Later updates wait for its ACK or NACK."""
    in_flight = (*subscription.in_flight, response)
    if len(in_flight) > MAX_RESPONSES_IN_FLIGHT:
        first, second, *rest = in_flight
        in_flight = (second if subscription.sends_full_state else _merge(first, second), *rest)
    return replace(subscription, in_flight=in_flight, last_nonce=response.nonce, hurried=False)


def stop_waiting_for_ack(subscription: Subscription) -> Subscription:
    """Allow newer updates to be sent although an ACK is still outstanding."""
    return replace(subscription, hurried=True)


def handle_ack_timeout(subscription: Subscription) -> Subscription:
    """Handle an ACK timeout.

    The first timeout resends the resources, in case the ACK was lost. After the second, the server stops
    waiting for ACKs until one arrives, because some clients never send them.
    """
    timeout_count = subscription.silences + 1
    unblocked = replace(subscription, hurried=True, silences=timeout_count)
    if timeout_count > 1:
        return unblocked
    sent = [response for response in subscription.in_flight if not response.heartbeat]
    return mark_for_resend(unblocked, [name for response in sent for name in response.names])


def _merge(first: XdsResponse, second: XdsResponse) -> XdsResponse:
    """Merge two responses into one that has the later nonce."""
    if first.heartbeat:
        return second
    if second.heartbeat:
        return replace(first, nonce=second.nonce)
    resources = {resource.name: resource for resource in (*first.resources, *second.resources)}
    removed = {*first.removed, *second.removed} - {resource.name for resource in second.resources}
    return replace(
        second,
        resources=tuple(resource for name, resource in resources.items() if name not in removed),
        removed=tuple(sorted(removed)),
    )
