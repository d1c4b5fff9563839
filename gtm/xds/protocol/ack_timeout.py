# SPDX-License-Identifier: Apache-2.0
"""Handles clients that ACK late or never. Pure; gtm.xds.server.stream runs the timers.

xDS matches each ACK or NACK to a response by nonce. It defines no timeout, and a server may send the next
response before the previous one is acknowledged.
"""

from msgspec.structs import replace

from gtm.xds.protocol.subscription import XdsResponse, XdsSubscription, mark_for_resend

MAX_RESPONSES_IN_FLIGHT = 16
"""Maximum number of in-flight responses tracked per type. Older ones count as ACKed with the next one."""


def mark_response_pending(subscription: XdsSubscription, response: XdsResponse) -> XdsSubscription:
    """Record a response as in flight. Later updates wait for its ACK or NACK."""
    in_flight = (*subscription.unacked_responses, response)
    if len(in_flight) > MAX_RESPONSES_IN_FLIGHT:
        first, second, *rest = in_flight
        in_flight = (second if subscription.sends_full_state else _merge(first, second), *rest)
    return replace(subscription, unacked_responses=in_flight, last_nonce=response.nonce, skips_ack_wait=False)


def stop_waiting_for_ack(subscription: XdsSubscription) -> XdsSubscription:
    """Allow newer updates to be sent although an ACK is still outstanding."""
    return replace(subscription, skips_ack_wait=True)


def handle_ack_timeout(subscription: XdsSubscription) -> XdsSubscription:
    """Handle an ACK timeout.

    The first timeout resends the resources, in case the ACK was lost. After the second, the server stops
    waiting for ACKs until one arrives, because some clients never send them.
    """
    timeout_count = subscription.ack_timeout_count + 1
    unblocked = replace(subscription, skips_ack_wait=True, ack_timeout_count=timeout_count)
    if timeout_count > 1:
        return unblocked
    sent = [response for response in subscription.unacked_responses if not response.heartbeat]
    return mark_for_resend(unblocked, [name for response in sent for name in response.names])


def _merge(earlier: XdsResponse, later: XdsResponse) -> XdsResponse:
    """Merge two responses into one that has the later nonce."""
    if earlier.heartbeat:
        return later
    if later.heartbeat:
        return replace(earlier, nonce=later.nonce)
    resources = {resource.name: resource for resource in (*earlier.resources, *later.resources)}
    removed = {*earlier.removed, *later.removed} - {resource.name for resource in later.resources}
    return replace(
        later,
        resources=tuple(resource for name, resource in resources.items() if name not in removed),
        removed=tuple(sorted(removed)),
    )
