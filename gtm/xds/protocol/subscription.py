# SPDX-License-Identifier: Apache-2.0
"""One client's subscription to one resource type on one stream: what it requested, was sent and ACKed.

One pure state machine serves both protocol variants. `apply_request` handles a request, and
gtm.xds.protocol.response builds the next response. A resource is sent when it differs from the version last
sent, or when the client requests it again. A NACKed version or an unchanged state is therefore not resent.
Updates wait for the ACK or NACK of the response in flight, so busy clients get fewer responses.
gtm.xds.protocol.ack_timeout handles clients that do not reply.

References of the form (xDS, "Title") are to sections of Envoy's xds_protocol.rst.
"""

import re
from collections.abc import Iterable, Mapping, Sequence
from enum import Enum, StrEnum, auto

import msgspec
from msgspec.structs import replace

from gtm.xds.protocol.snapshot_index import NEVER, TypeIndex
from gtm.xds.resource import CLUSTER, EXTENSION_CONFIG, LISTENER, ROUTE, Resource, XdsResourceName

FULL_STATE_TYPES = frozenset({CLUSTER, LISTENER})
"""Types for which omission from a state-of-the-world response means deletion (xDS, "Deleting Resources")."""

ANY = "*"


class ClientImplementation(Enum):
    """The client implementation, which decides what an empty list of resource names means (xDS, "How the
    client specifies what resources to return").
    """

    ENVOY = auto()
    """Uses wildcard subscriptions only for clusters and listeners. Envoy warms clusters, and waits for
    requested endpoints even if their cluster has been removed."""
    GRPC = auto()
    """Names every resource explicitly."""
    OTHER = auto()
    """Follows the specification: a client that has never named a resource of a type subscribes to all."""

    def is_legacy_wildcard(self, type_url: str) -> bool:
        """Return whether naming no resources of this type is a legacy wildcard subscription."""
        return self is ClientImplementation.OTHER or (
            self is ClientImplementation.ENVOY and type_url in FULL_STATE_TYPES
        )


class Variant(StrEnum):
    """The protocol variant: state of the world or incremental (delta)."""

    SOTW = "sotw"
    DELTA = "delta"


class AckResult(Enum):
    NONE = auto()
    ACK = auto()
    NACK = auto()


class ParsedXdsRequest(msgspec.Struct, frozen=True, kw_only=True):
    """A discovery request. `resource_names` is the full list (state of the world) or the additions (delta).

    `version` (state of the world) and `initial_versions` (delta) describe resources from an earlier stream.
    They are read only from the first request of a type.
    """

    type_url: str
    nonce: str = ""
    nack_message: str | None = None
    resource_names: tuple[str, ...] = ()
    names_to_unsubscribe: tuple[str, ...] = ()
    version: str = ""
    initial_versions: Mapping[XdsResourceName, str] = msgspec.field(default_factory=dict)


class XdsResponse(msgspec.Struct, frozen=True, kw_only=True):
    """A discovery response. Only delta uses `removed`. A heartbeat has no bodies and only renews TTLs."""

    type_url: str
    nonce: str
    version: str
    resources: tuple[Resource, ...] = ()
    removed: tuple[XdsResourceName, ...] = ()
    """The names of the removed resources."""
    heartbeat: bool = False

    @property
    def names(self) -> tuple[str, ...]:
        """The names of all updated and removed resources."""
        return (*(resource.name for resource in self.resources), *self.removed)


class XdsNack(msgspec.Struct, frozen=True, kw_only=True):
    """A NACK: the client's error message, and the rejected resource versions by name."""

    message: str
    version: str
    """The version of the rejected response."""
    rejected_version_by_name: Mapping[str, str]


class XdsSubscription(msgspec.Struct, frozen=True, kw_only=True):
    """The state of one resource type on one stream."""

    variant: Variant
    type_url: str
    client_kind: ClientImplementation = ClientImplementation.ENVOY
    is_wildcard: bool = False
    subscribed_names: frozenset[str] = frozenset()
    """The resource names that the client subscribes to explicitly."""
    has_ever_named_resource: bool = False
    """Whether the client has ever named a resource, which ends a legacy wildcard subscription."""
    sent_resources: Mapping[XdsResourceName, Resource] = msgspec.field(default_factory=dict)
    """The resources last sent, whether ACKed or not."""
    acked_resources: Mapping[XdsResourceName, Resource] = msgspec.field(default_factory=dict)
    """The resources that the client has ACKed."""
    names_to_resend: frozenset[str] = frozenset()
    """The names to send even if the resources are unchanged."""
    deferred_names: frozenset[str] = frozenset()
    """The names that were deferred and must be compared again."""
    last_compared_serial: int = NEVER
    """The last snapshot serial that was compared in full."""
    is_first_response_done: bool = False
    """Whether the client has had its first response, or needs none."""
    initial_version: str = ""
    """The version that the client has from an earlier stream."""
    initial_resource_names: frozenset[str] = frozenset()
    """The names of the resources that the client has from an earlier stream."""
    unacked_responses: tuple[XdsResponse, ...] = ()
    """Unacknowledged responses, oldest first."""
    last_nonce: str = ""
    unresolved_nack: XdsNack | None = None
    """The last NACK that is still unresolved."""
    quarantined_versions: Mapping[XdsResourceName, str] = msgspec.field(default_factory=dict)
    """The versions that a NACK named. The rest of that response is resent without them."""
    bisection_batch_size: int = 0
    """The limit on resources per response while bisecting a NACK that names none (0 = no limit)."""
    skips_ack_wait: bool = False
    """Whether newer updates are sent without waiting for the responses in flight."""
    ack_timeout_count: int = 0
    """The number of consecutive ACK timeouts."""

    @property
    def is_waiting_for_ack(self) -> bool:
        """Whether the next response must wait for an ACK or NACK."""
        return bool(self.unacked_responses) and not (self.skips_ack_wait or self.is_unresponsive)

    @property
    def is_unresponsive(self) -> bool:
        """Whether the client has also failed to acknowledge the resent response."""
        return self.ack_timeout_count > 1

    def wants(self, resource_name: str) -> bool:
        """Return whether the client subscribes to this resource, by name or by wildcard."""
        return self.is_wildcard or resource_name in self.subscribed_names

    def is_fully_sent(self, index: TypeIndex) -> bool:
        """Return whether all of `index` has been sent. ACKs may still be outstanding."""
        return (
            self.last_compared_serial == index.change_serial
            and not self.names_to_resend
            and not self.deferred_names
        )

    def has_unsent_updates(self, index: TypeIndex) -> bool:
        """Return whether a new or changed resource in `index` is unsent. Removals do not count."""
        return not self.is_fully_sent(index) and any(
            name in index.resources and self.needs_sending(name, index.resources[name])
            for name in self.names_to_compare(index)
        )

    def names_to_compare(self, index: TypeIndex) -> Sequence[str]:
        """Return the sorted names that may need an update or a removal."""
        changed = index.changed_since(self.last_compared_serial)
        if changed is not None:
            names = frozenset(name for name in changed if self.wants(name))
        elif self.is_wildcard:
            names = frozenset(index.resources) | frozenset(self.sent_resources)
        else:
            names = self.subscribed_names
        return sorted(names | self.names_to_resend | self.deferred_names)

    def needs_sending(self, resource_name: str, latest: Resource) -> bool:
        last_sent = self.sent_resources.get(resource_name)
        return (
            resource_name in self.names_to_resend or last_sent is None or last_sent.version != latest.version
        )

    def is_quarantined(self, resource: Resource) -> bool:
        """Return whether a NACK named this exact version of the resource."""
        return self.quarantined_versions.get(resource.name) == resource.version

    def is_fully_acked(self, index: TypeIndex) -> bool:
        """Return whether all of `index` has been sent and ACKed."""
        all_acked = all(response.heartbeat for response in self.unacked_responses)
        return all_acked and self.unresolved_nack is None and self.is_fully_sent(index)

    def is_done(self, index: TypeIndex) -> bool:
        """Return whether all of `index` has been ACKed, or has been sent to an unresponsive client."""
        return self.is_fully_acked(index) or (self.is_unresponsive and self.is_fully_sent(index))

    def with_nack(self, nack: XdsNack) -> XdsSubscription:
        """Return a copy with the NACK replaced."""
        return replace(self, unresolved_nack=nack)

    @property
    def sends_full_state(self) -> bool:
        """Whether each response lists all resources, so that omission means deletion."""
        return self.variant is Variant.SOTW and self.type_url in FULL_STATE_TYPES


def apply_request(
    subscription: XdsSubscription | None,
    request: ParsedXdsRequest,
    variant: Variant,
    client_kind: ClientImplementation,
) -> tuple[XdsSubscription, AckResult]:
    """Handle one request. `subscription` is None for the first request of a type on the stream."""
    if subscription is None:
        return _open_subscription(request, variant, client_kind), AckResult.NONE
    is_repeated = (
        variant is Variant.SOTW
        and not subscription.unacked_responses
        and request.nack_message is None
        and request.nonce == subscription.last_nonce != ""
    )
    subscription, ack_result = _apply_ack_or_nack(subscription, request)
    if variant is Variant.DELTA:
        return _change_names(subscription, request), ack_result
    return _replace_names(subscription, request, repeats_acked_nonce=is_repeated), ack_result


def mark_for_resend(subscription: XdsSubscription, resource_names: Iterable[str]) -> XdsSubscription:
    """Mark the subscribed resources among `resource_names` for resending, even if they are unchanged."""
    wanted = frozenset(name for name in resource_names if subscription.wants(name))
    return (
        replace(subscription, names_to_resend=subscription.names_to_resend | wanted)
        if wanted
        else subscription
    )


def _open_subscription(
    request: ParsedXdsRequest, variant: Variant, client_kind: ClientImplementation
) -> XdsSubscription:
    names = frozenset(request.resource_names)
    is_legacy_wildcard = not names and client_kind.is_legacy_wildcard(request.type_url)
    opened = XdsSubscription(
        variant=variant,
        type_url=request.type_url,
        client_kind=client_kind,
        is_wildcard=is_legacy_wildcard or ANY in names,
        subscribed_names=names - {ANY},
        has_ever_named_resource=bool(names),
        initial_version=request.version,
    )
    if variant is Variant.SOTW:
        return replace(
            opened,
            names_to_resend=opened.subscribed_names,
            initial_resource_names=opened.subscribed_names if request.version else frozenset(),
        )
    initial = {
        name: Resource(request.type_url, name, version, b"")
        for name, version in request.initial_versions.items()
        if opened.wants(name)
    }
    opened = replace(
        opened,
        sent_resources=initial,
        acked_resources=initial,
        names_to_resend=opened.subscribed_names - initial.keys(),
        is_first_response_done=bool(initial),
    )
    return _change_names(opened, replace(request, resource_names=()))


def _apply_ack_or_nack(
    subscription: XdsSubscription, request: ParsedXdsRequest
) -> tuple[XdsSubscription, AckResult]:
    """Match the request to an in-flight response by nonce. A stale nonce is ignored (xDS, "ACK").

    Clients reply in order, so a reply to a later response implicitly ACKs the earlier ones.
    """
    nonces = [response.nonce for response in subscription.unacked_responses]
    if request.nonce not in nonces:
        return subscription, AckResult.NONE
    index = nonces.index(request.nonce)
    *implicitly_acked, response = subscription.unacked_responses[: index + 1]
    still_in_flight = subscription.unacked_responses[index + 1 :]
    subscription = replace(
        subscription, unacked_responses=still_in_flight, skips_ack_wait=False, ack_timeout_count=0
    )
    for earlier in implicitly_acked:
        subscription = _apply_ack(subscription, earlier)
    if request.nack_message is not None:
        return _apply_nack(subscription, response, request.nack_message), AckResult.NACK
    return _apply_ack(subscription, response), AckResult.ACK


def _apply_ack(subscription: XdsSubscription, response: XdsResponse) -> XdsSubscription:
    if response.heartbeat:
        return subscription
    accepted = {} if subscription.sends_full_state else dict(subscription.acked_resources)
    accepted.update(
        (resource.name, resource) for resource in response.resources if subscription.wants(resource.name)
    )
    for name in response.removed:
        accepted.pop(name, None)
    # Share one mapping when the client has ACKed exactly what was sent.
    shared = subscription.sent_resources if accepted == subscription.sent_resources else accepted
    quarantine = _remaining_quarantine(subscription, response)
    return replace(
        subscription,
        unresolved_nack=subscription.unresolved_nack if quarantine else None,
        acked_resources=shared,
        quarantined_versions=quarantine,
        bisection_batch_size=subscription.bisection_batch_size * 2 if subscription.names_to_resend else 0,
    )


def _apply_nack(subscription: XdsSubscription, response: XdsResponse, nack_message: str) -> XdsSubscription:
    """Quarantine the resources that a NACK names, and resend the response's other updates and removals.

    Envoy and gRPC name the rejected resources, except for route configurations. Those are bisected until the
    invalid one is sent alone. Any other NACK that names no resource applies to the whole response.
    """
    sent = {resource.name: resource.version for resource in response.resources}
    rejected = {name: version for name, version in sent.items() if _mentions(nack_message, name)}
    batch_size = 0
    if not rejected and subscription.type_url in {ROUTE, EXTENSION_CONFIG}:
        if len(sent) == 1:
            rejected = sent
            batch_size = subscription.bisection_batch_size
        else:
            batch_size = len(sent) // 2
    to_resend = sent.keys() - rejected.keys() if rejected or batch_size else set()
    if sent:
        to_resend |= set(response.removed)
    if subscription.sends_full_state and rejected:
        # The client keeps its last ACKed state, so compare the snapshot with that state.
        subscription = replace(
            subscription, sent_resources=subscription.acked_resources, last_compared_serial=NEVER
        )
        to_resend = set()
    return replace(
        subscription,
        unresolved_nack=XdsNack(
            message=nack_message, version=response.version, rejected_version_by_name=rejected or sent
        ),
        quarantined_versions={**subscription.quarantined_versions, **rejected},
        names_to_resend=subscription.names_to_resend.union(filter(subscription.wants, to_resend)),
        bisection_batch_size=batch_size,
    )


def _remaining_quarantine(subscription: XdsSubscription, response: XdsResponse) -> Mapping[str, str]:
    """Return the quarantine without the resources that the ACKed response replaced or removed."""
    if not subscription.quarantined_versions:
        return subscription.quarantined_versions
    # A full-state response lists a quarantined resource at its last ACKed version.
    before = subscription.acked_resources if subscription.sends_full_state else {}
    replaced = {
        resource.name
        for resource in response.resources
        if resource.name not in before or before[resource.name] != resource
    }
    released = {*response.removed, *replaced}
    return {
        name: version for name, version in subscription.quarantined_versions.items() if name not in released
    }


def _mentions(nack_message: str, resource_name: str) -> bool:
    """Return whether `resource_name` occurs in `nack_message` as a whole word."""
    return (
        bool(resource_name)
        and re.search(rf"(?<![\w./|-]){re.escape(resource_name)}(?![\w/|-])", nack_message) is not None
    )


def _change_names(subscription: XdsSubscription, request: ParsedXdsRequest) -> XdsSubscription:
    """Apply delta subscription changes, even if the nonce is stale (xDS, "Incremental xDS")."""
    added = frozenset(request.resource_names)
    dropped = frozenset(request.names_to_unsubscribe) - added
    if not added and not dropped:
        return subscription
    named = (subscription.subscribed_names | added) - {ANY}
    unsubscribed = dropped & named
    named -= unsubscribed
    wildcard = (subscription.is_wildcard or ANY in added) and ANY not in dropped
    # A client that resubscribes, by name or wildcard, may have lost them (xDS, "Subscribing to Resources").
    resubscribed = (added - {ANY}) | (subscription.sent_resources.keys() if ANY in added else frozenset())
    changed = replace(
        subscription,
        is_wildcard=wildcard,
        subscribed_names=named,
        has_ever_named_resource=subscription.has_ever_named_resource or bool(added),
        # Unsubscribing under a wildcard needs a response that says whether the wildcard covers the name.
        names_to_resend=subscription.names_to_resend
        | resubscribed
        | (unsubscribed if wildcard else frozenset()),
        last_compared_serial=NEVER
        if wildcard and not subscription.is_wildcard
        else subscription.last_compared_serial,
    )
    changed = _resend_newly_subscribed(changed, subscription)
    return _forget_unwanted(changed) if unsubscribed or subscription.is_wildcard != wildcard else changed


def _replace_names(
    subscription: XdsSubscription, request: ParsedXdsRequest, *, repeats_acked_nonce: bool
) -> XdsSubscription:
    """Apply a state-of-the-world list of resource names, even if the nonce is stale."""
    names = frozenset(request.resource_names)
    ever_named = subscription.has_ever_named_resource or bool(names)
    is_legacy_wildcard = not ever_named and subscription.client_kind.is_legacy_wildcard(subscription.type_url)
    wildcard = is_legacy_wildcard or ANY in names
    named = names - {ANY}
    if named == subscription.subscribed_names and wildcard == subscription.is_wildcard:
        # A repeated request with an ACKed nonce means that the client lost the resources. Envoy does this
        # when one update removes and adds resources that use the same secret or endpoints.
        must_resend = repeats_acked_nonce and not subscription.sends_full_state
        return (
            replace(subscription, names_to_resend=subscription.names_to_resend | named)
            if must_resend
            else subscription
        )
    changed = replace(
        subscription,
        is_wildcard=wildcard,
        subscribed_names=named,
        has_ever_named_resource=ever_named,
        # The client may drop a resource that it stops naming although the wildcard covers it, so resend it.
        names_to_resend=subscription.names_to_resend
        | (named - subscription.subscribed_names)
        | (subscription.subscribed_names if wildcard else frozenset()),
        last_compared_serial=NEVER
        if wildcard and not subscription.is_wildcard
        else subscription.last_compared_serial,
    )
    return _forget_unwanted(_resend_newly_subscribed(changed, subscription))


def _resend_newly_subscribed(
    subscription: XdsSubscription, previous_subscription: XdsSubscription
) -> XdsSubscription:
    """Resend or remove the in-flight resources that the client has only now subscribed to.

    The server cannot tell whether the client dropped them earlier or will still read and keep them.
    """
    newly_subscribed = {
        resource.name: resource
        for response in subscription.unacked_responses
        for resource in response.resources
        if subscription.wants(resource.name) and not previous_subscription.wants(resource.name)
    }
    if not newly_subscribed:
        return subscription
    return replace(
        subscription,
        sent_resources={**subscription.sent_resources, **newly_subscribed},
        names_to_resend=subscription.names_to_resend | newly_subscribed.keys(),
    )


def _forget_unwanted(subscription: XdsSubscription) -> XdsSubscription:
    if subscription.is_wildcard:
        return subscription
    named = subscription.subscribed_names
    return replace(
        subscription,
        sent_resources={
            name: resource for name, resource in subscription.sent_resources.items() if name in named
        },
        acked_resources={
            name: resource for name, resource in subscription.acked_resources.items() if name in named
        },
        names_to_resend=subscription.names_to_resend & named,
        deferred_names=subscription.deferred_names & named,
        quarantined_versions={
            name: version for name, version in subscription.quarantined_versions.items() if name in named
        },
    )
