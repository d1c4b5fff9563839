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
from gtm.xds.resource import CLUSTER, EXTENSION_CONFIG, LISTENER, ROUTE, Resource

FULL_STATE_TYPES = frozenset({CLUSTER, LISTENER})
"""Types for which omission from a state-of-the-world response means deletion (xDS, "Deleting Resources")."""

ANY = "*"


class ClientKind(Enum):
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
        return self is ClientKind.OTHER or (self is ClientKind.ENVOY and type_url in FULL_STATE_TYPES)


class Variant(StrEnum):
    """The protocol variant: state of the world or incremental (delta)."""

    SOTW = "sotw"
    DELTA = "delta"


class AckResult(Enum):
    NONE = auto()
    ACK = auto()
    NACK = auto()


class XdsRequest(msgspec.Struct, frozen=True, kw_only=True):
    """A discovery request. `names` is the full list (state of the world) or the additions (delta).

    `version` (state of the world) and `initial_versions` (delta) describe resources from an earlier stream.
    They are read only from the first request of a type.
    """

    type_url: str
    nonce: str = ""
    error: str | None = None
    names: tuple[str, ...] = ()
    unsubscribe: tuple[str, ...] = ()
    version: str = ""
    initial_versions: Mapping[str, str] = msgspec.field(default_factory=dict)


class XdsResponse(msgspec.Struct, frozen=True, kw_only=True):
    """A discovery response. Only delta uses `removed`. A heartbeat has no bodies and only renews TTLs."""

    type_url: str
    nonce: str
    version: str
    resources: tuple[Resource, ...] = ()
    removed: tuple[str, ...] = ()
    heartbeat: bool = False

    @property
    def names(self) -> tuple[str, ...]:
        """The names of all updated and removed resources."""
        return (*(resource.name for resource in self.resources), *self.removed)


class NackDetails(msgspec.Struct, frozen=True, kw_only=True):
    """A NACK: the client's error message, and the rejected resource versions by name."""

    message: str
    version: str
    resources: Mapping[str, str]


class Subscription(msgspec.Struct, frozen=True, kw_only=True):
    """The state of one resource type on one stream."""

    variant: Variant
    type_url: str
    dialect: ClientKind = ClientKind.ENVOY
    wildcard: bool = False
    named: frozenset[str] = frozenset()
    """The resource names that the client subscribes to explicitly."""
    ever_named: bool = False
    """Whether the client has ever named a resource, which ends a legacy wildcard subscription."""
    told: Mapping[str, Resource] = msgspec.field(default_factory=dict)
    """The resources last sent, whether ACKed or not."""
    accepted: Mapping[str, Resource] = msgspec.field(default_factory=dict)
    """The resources that the client has ACKed."""
    owed: frozenset[str] = frozenset()
    """The names to send even if the resources are unchanged."""
    recheck: frozenset[str] = frozenset()
    """The names that were deferred and must be compared again."""
    seen: int = NEVER
    """The last snapshot serial that was compared in full."""
    answered: bool = False
    """Whether the client has had its first response, or needs none."""
    claimed: str = ""
    """The version that the client has from an earlier stream."""
    inherited: frozenset[str] = frozenset()
    """The names of the resources that the client has from an earlier stream."""
    in_flight: tuple[XdsResponse, ...] = ()
    """Unacknowledged responses, oldest first."""
    last_nonce: str = ""
    refusal: NackDetails | None = None
    """The last NACK that is still unresolved."""
    quarantine: Mapping[str, str] = msgspec.field(default_factory=dict)
    """The versions that a NACK named. The rest of that response is resent without them."""
    batch: int = 0
    """The limit on resources per response while bisecting a NACK that names none (0 = no limit)."""
    hurried: bool = False
    """Whether newer updates are sent without waiting for the responses in flight."""
    silences: int = 0
    """The number of consecutive ACK timeouts."""

    @property
    def is_waiting_for_ack(self) -> bool:
        """Whether the next response must wait for an ACK or NACK."""
        return bool(self.in_flight) and not (self.hurried or self.is_unresponsive)

    @property
    def is_unresponsive(self) -> bool:
        """Whether the client has also failed to acknowledge the resent response."""
        return self.silences > 1

    def wants(self, name: str) -> bool:
        """Return whether the client subscribes to this resource, by name or by wildcard."""
        return self.wildcard or name in self.named

    def is_fully_sent(self, index: TypeIndex) -> bool:
        """Return whether all of `index` has been sent. ACKs may still be outstanding."""
        return self.seen == index.serial and not self.owed and not self.recheck

    def has_unsent_updates(self, index: TypeIndex) -> bool:
        """Return whether a new or changed resource in `index` is unsent. Removals do not count."""
        return not self.is_fully_sent(index) and any(
            name in index.resources and self.needs_sending(name, index.resources[name])
            for name in self.candidates(index)
        )

    def candidates(self, index: TypeIndex) -> Sequence[str]:
        """Return the sorted names that may need an update or a removal."""
        changed = index.changed_since(self.seen)
        if changed is not None:
            names = frozenset(name for name in changed if self.wants(name))
        elif self.wildcard:
            names = frozenset(index.resources) | frozenset(self.told)
        else:
            names = self.named
        return sorted(names | self.owed | self.recheck)

    def needs_sending(self, name: str, latest: Resource) -> bool:
        last_sent = self.told.get(name)
        return name in self.owed or last_sent is None or last_sent.version != latest.version

    def is_quarantined(self, resource: Resource) -> bool:
        """Return whether a NACK named this exact version of the resource."""
        return self.quarantine.get(resource.name) == resource.version

    def is_fully_acked(self, index: TypeIndex) -> bool:
        """Return whether all of `index` has been sent and ACKed."""
        all_acked = all(response.heartbeat for response in self.in_flight)
        return all_acked and self.refusal is None and self.is_fully_sent(index)

    def is_done(self, index: TypeIndex) -> bool:
        """Return whether all of `index` has been ACKed, or has been sent to an unresponsive client."""
        return self.is_fully_acked(index) or (self.is_unresponsive and self.is_fully_sent(index))

    def with_nack(self, nack: NackDetails) -> "Subscription":
        """Return a copy with the NACK replaced."""
        return replace(self, refusal=nack)

    @property
    def sends_full_state(self) -> bool:
        """Whether each response lists all resources, so that omission means deletion."""
        return self.variant is Variant.SOTW and self.type_url in FULL_STATE_TYPES


def apply_request(
    subscription: Subscription | None, request: XdsRequest, variant: Variant, client_kind: ClientKind
) -> tuple[Subscription, AckResult]:
    """Handle one request. `subscription` is None for the first request of a type on the stream."""
    if subscription is None:
        return _open(request, variant, client_kind), AckResult.NONE
    is_repeated = (
        variant is Variant.SOTW
        and not subscription.in_flight
        and request.error is None
        and request.nonce == subscription.last_nonce != ""
    )
    subscription, ack_result = _apply_ack_or_nack(subscription, request)
    if variant is Variant.DELTA:
        return _change_names(subscription, request), ack_result
    return _replace_names(subscription, request, is_repeated=is_repeated), ack_result


def mark_for_resend(subscription: Subscription, names: Iterable[str]) -> Subscription:
    """Mark the subscribed resources among `names` for resending, even if they are unchanged."""
    wanted = frozenset(name for name in names if subscription.wants(name))
    return replace(subscription, owed=subscription.owed | wanted) if wanted else subscription


def _open(request: XdsRequest, variant: Variant, client_kind: ClientKind) -> Subscription:
    names = frozenset(request.names)
    is_legacy_wildcard = not names and client_kind.is_legacy_wildcard(request.type_url)
    opened = Subscription(
        variant=variant,
        type_url=request.type_url,
        dialect=client_kind,
        wildcard=is_legacy_wildcard or ANY in names,
        named=names - {ANY},
        ever_named=bool(names),
        claimed=request.version,
    )
    if variant is Variant.SOTW:
        return replace(opened, owed=opened.named, inherited=opened.named if request.version else frozenset())
    initial = {
        name: Resource(request.type_url, name, version, b"")
        for name, version in request.initial_versions.items()
        if opened.wants(name)
    }
    opened = replace(
        opened, told=initial, accepted=initial, owed=opened.named - initial.keys(), answered=bool(initial)
    )
    return _change_names(opened, replace(request, names=()))


def _apply_ack_or_nack(subscription: Subscription, request: XdsRequest) -> tuple[Subscription, AckResult]:
    """Match the request to an in-flight response by nonce. A stale nonce is ignored (xDS, "ACK").

    Clients reply in order, so a reply to a later response implicitly ACKs the earlier ones.
    """
    nonces = [response.nonce for response in subscription.in_flight]
    if request.nonce not in nonces:
        return subscription, AckResult.NONE
    index = nonces.index(request.nonce)
    *implicitly_acked, response = subscription.in_flight[: index + 1]
    still_in_flight = subscription.in_flight[index + 1 :]
    subscription = replace(subscription, in_flight=still_in_flight, hurried=False, silences=0)
    for earlier in implicitly_acked:
        subscription = _apply_ack(subscription, earlier)
    if request.error is not None:
        return _apply_nack(subscription, response, request.error), AckResult.NACK
    return _apply_ack(subscription, response), AckResult.ACK


def _apply_ack(subscription: Subscription, response: XdsResponse) -> Subscription:
    if response.heartbeat:
        return subscription
    accepted = {} if subscription.sends_full_state else dict(subscription.accepted)
    accepted.update(
        (resource.name, resource) for resource in response.resources if subscription.wants(resource.name)
    )
    for name in response.removed:
        accepted.pop(name, None)
    # Share one mapping when the client has ACKed exactly what was sent.
    shared = subscription.told if accepted == subscription.told else accepted
    quarantine = _remaining_quarantine(subscription, response)
    return replace(
        subscription,
        refusal=subscription.refusal if quarantine else None,
        accepted=shared,
        quarantine=quarantine,
        batch=subscription.batch * 2 if subscription.owed else 0,
    )


def _apply_nack(subscription: Subscription, response: XdsResponse, message: str) -> Subscription:
    """Quarantine the resources that a NACK names, and resend the response's other updates and removals.

    Envoy and gRPC name the rejected resources, except for route configurations. Those are bisected until the
    invalid one is sent alone. Any other NACK that names no resource applies to the whole response.
    """
    sent = {resource.name: resource.version for resource in response.resources}
    rejected = {name: version for name, version in sent.items() if _mentions(message, name)}
    batch_size = 0
    if not rejected and subscription.type_url in {ROUTE, EXTENSION_CONFIG}:
        if len(sent) == 1:
            rejected = sent
            batch_size = subscription.batch
        else:
            batch_size = len(sent) // 2
    to_resend = sent.keys() - rejected.keys() if rejected or batch_size else set()
    if sent:
        to_resend |= set(response.removed)
    if subscription.sends_full_state and rejected:
        # The client keeps its last ACKed state, so compare the snapshot with that state.
        subscription = replace(subscription, told=subscription.accepted, seen=NEVER)
        to_resend = set()
    return replace(
        subscription,
        refusal=NackDetails(message=message, version=response.version, resources=rejected or sent),
        quarantine={**subscription.quarantine, **rejected},
        owed=subscription.owed.union(filter(subscription.wants, to_resend)),
        batch=batch_size,
    )


def _remaining_quarantine(subscription: Subscription, response: XdsResponse) -> Mapping[str, str]:
    """Return the quarantine without the resources that the ACKed response replaced or removed."""
    if not subscription.quarantine:
        return subscription.quarantine
    # A full-state response lists a quarantined resource at its last ACKed version.
    before = subscription.accepted if subscription.sends_full_state else {}
    replaced = {
        resource.name
        for resource in response.resources
        if resource.name not in before or before[resource.name] != resource
    }
    released = {*response.removed, *replaced}
    return {name: version for name, version in subscription.quarantine.items() if name not in released}


def _mentions(message: str, name: str) -> bool:
    """Return whether `name` occurs in `message` as a whole word."""
    return bool(name) and re.search(rf"(?<![\w./|-]){re.escape(name)}(?![\w/|-])", message) is not None


def _change_names(subscription: Subscription, request: XdsRequest) -> Subscription:
    """Apply delta subscription changes, even if the nonce is stale (xDS, "Incremental xDS")."""
    added = frozenset(request.names)
    dropped = frozenset(request.unsubscribe) - added
    if not added and not dropped:
        return subscription
    named = (subscription.named | added) - {ANY}
    unsubscribed = dropped & named
    named -= unsubscribed
    wildcard = (subscription.wildcard or ANY in added) and ANY not in dropped
    # A client that resubscribes, by name or wildcard, may have lost them (xDS, "Subscribing to Resources").
    resubscribed = (added - {ANY}) | (subscription.told.keys() if ANY in added else frozenset())
    changed = replace(
        subscription,
        wildcard=wildcard,
        named=named,
        ever_named=subscription.ever_named or bool(added),
        # Unsubscribing under a wildcard needs a response that says whether the wildcard covers the name.
        owed=subscription.owed | resubscribed | (unsubscribed if wildcard else frozenset()),
        seen=NEVER if wildcard and not subscription.wildcard else subscription.seen,
    )
    changed = _resend_newly_subscribed(changed, subscription)
    return _forget_unwanted(changed) if unsubscribed or subscription.wildcard != wildcard else changed


def _replace_names(subscription: Subscription, request: XdsRequest, *, is_repeated: bool) -> Subscription:
    """Apply a state-of-the-world list of resource names, even if the nonce is stale."""
    names = frozenset(request.names)
    ever_named = subscription.ever_named or bool(names)
    is_legacy_wildcard = not ever_named and subscription.dialect.is_legacy_wildcard(subscription.type_url)
    wildcard = is_legacy_wildcard or ANY in names
    named = names - {ANY}
    if named == subscription.named and wildcard == subscription.wildcard:
        # A repeated request with an ACKed nonce means that the client lost the resources. Envoy does this
        # when one update removes and adds resources that use the same secret or endpoints.
        must_resend = is_repeated and not subscription.sends_full_state
        return replace(subscription, owed=subscription.owed | named) if must_resend else subscription
    changed = replace(
        subscription,
        wildcard=wildcard,
        named=named,
        ever_named=ever_named,
        # The client may drop a resource that it stops naming although the wildcard covers it, so resend it.
        owed=subscription.owed
        | (named - subscription.named)
        | (subscription.named if wildcard else frozenset()),
        seen=NEVER if wildcard and not subscription.wildcard else subscription.seen,
    )
    return _forget_unwanted(_resend_newly_subscribed(changed, subscription))


def _resend_newly_subscribed(changed: Subscription, before: Subscription) -> Subscription:
    """Resend or remove the in-flight resources that the client has only now subscribed to.

    The server cannot tell whether the client dropped them earlier or will still read and keep them.
    """
    newly_subscribed = {
        resource.name: resource
        for response in changed.in_flight
        for resource in response.resources
        if changed.wants(resource.name) and not before.wants(resource.name)
    }
    if not newly_subscribed:
        return changed
    return replace(
        changed, told={**changed.told, **newly_subscribed}, owed=changed.owed | newly_subscribed.keys()
    )


def _forget_unwanted(subscription: Subscription) -> Subscription:
    if subscription.wildcard:
        return subscription
    named = subscription.named
    return replace(
        subscription,
        told={name: resource for name, resource in subscription.told.items() if name in named},
        accepted={name: resource for name, resource in subscription.accepted.items() if name in named},
        owed=subscription.owed & named,
        recheck=subscription.recheck & named,
        quarantine={name: version for name, version in subscription.quarantine.items() if name in named},
    )
