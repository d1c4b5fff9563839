# SPDX-License-Identifier: Apache-2.0
"""What a node tells its peers about its configuration, and how two such summaries differ. Pure.

A summary has names and digests. It has no timestamps, because the nodes' clocks need not agree.
"""

import hashlib
import json
from collections.abc import Iterator, Mapping

import msgspec

from gtm.dns.answer_table.table import AnswerTable
from gtm.dns.dnssec.key_use import KeyUse, key_digest, keys_fit, missing_keys
from gtm.dns.dnssec.records import DNSKEY
from gtm.dns.protocol.name import name_to_text
from gtm.health.overrides import is_unexpired
from gtm.model.document import Document, Witness
from gtm.model.identity_cache import cached_by_identity
from gtm.model.incident import IncidentSeverity
from gtm.model.name_servers import NodeDifference
from gtm.model.override import DRILL_PREFIX, Override
from gtm.model.world import World

UNNAMED_INCIDENT = "(unnamed)"
"""Stands for the incidents of a peer that only counts them."""


class NodeSummary(msgspec.Struct, frozen=True, kw_only=True):
    dns: tuple[str, ...] = ()
    """The `host:port` of each DNS listener."""
    addresses: frozenset[str] = frozenset()
    """The addresses that it is known to answer on."""
    resources: dict[str, str] = {}
    """Digests by resource."""
    overrides: frozenset[str] = frozenset()
    """What each override does. Its owner, reason, pace and expiry may differ between the nodes."""
    keys: dict[str, KeyUse] = {}
    """By zone."""
    open_incidents: int | None = None
    incidents: dict[str, str] = {}
    """The severity of each open incident, by ID. 0.9.0 sends only the count."""


def resource_digests(world: World) -> dict[str, str]:
    """Defaults are omitted, so that a release with a new field has the same digests."""
    # Each node is its own witness.
    return {str(key): _digest(each) for key, each in world.documents.items() if not isinstance(each, Witness)}


@cached_by_identity
def _digest(resource: Document) -> str:
    fields = resource.model_dump(mode="json", by_alias=True, exclude_defaults=True)
    text = json.dumps([fields.get("spec"), resource.metadata.labels], sort_keys=True)
    return hashlib.sha256(text.encode()).hexdigest()[:16]


def override_effects(world: World) -> frozenset[str]:
    """A drill watches its own overrides on every node."""
    return frozenset(
        _effect(override)
        for override_id, override in world.overrides.items()
        if is_unexpired(override, world.clock) and not override_id.startswith(DRILL_PREFIX)
    )


def _effect(override: Override) -> str:
    weight = "" if override.weight is None else f" {override.weight}"
    side = f" ({override.side.value})" if override.side else ""
    service = f" for {override.service}" if override.service else ""
    return f"{override.action.value}{weight}{side} of {override.cluster}{service}"


def key_uses(table: AnswerTable) -> dict[str, KeyUse]:
    uses = {}
    for key, zone in table.zones.items():
        signing = zone.signing.keys if zone.signing else ()
        published = zone.nodes[key].sets.get(DNSKEY) if signing else None
        uses[name_to_text(key).removesuffix(".")] = KeyUse(
            published=frozenset(map(key_digest, published.rdatas if published else ())),
            signs_keys=frozenset(key_digest(each.dnskey) for each in signing if each.entry),
            signs_data=frozenset(key_digest(each.dnskey) for each in signing if each.data),
        )
    return uses


def notable_incidents(own: NodeSummary, peer: NodeSummary) -> tuple[str, ...]:
    """Return the IDs of the peer's incidents, except the warnings that this node has too."""
    if peer.open_incidents and not peer.incidents:
        return (UNNAMED_INCIDENT,)
    return tuple(
        name
        for name, severity in sorted(peer.incidents.items())
        if severity == IncidentSeverity.CRITICAL or name not in own.incidents
    )


def differences(own: NodeSummary, peer: NodeSummary) -> Iterator[NodeDifference]:
    """Each text completes the sentence "The peer ..."."""
    for name in _differing(own.resources, peer.resources):
        if name not in own.resources:
            text = f"has {name}, which this node lacks"
        else:
            text = f"has another version of {name}" if name in peer.resources else f"lacks {name}"
        yield NodeDifference(kind="resources", text=text)
    for effect in sorted(own.overrides - peer.overrides):
        yield NodeDifference(kind="overrides", text=f"lacks the {effect}")
    for effect in sorted(peer.overrides - own.overrides):
        yield NodeDifference(kind="overrides", text=f"has a {effect}, which this node lacks")
    for zone in sorted(own.keys.keys() & peer.keys.keys()):
        yield from _key_differences(zone, own.keys[zone], peer.keys[zone])


def _key_differences(zone: str, own: KeyUse, peer: KeyUse) -> Iterator[NodeDifference]:
    if not keys_fit(own, peer):
        which = "other" if peer.published else "no"
        yield NodeDifference(kind="keys", text=f"has {which} DNSSEC keys for {zone}")
        return
    if missing_keys(peer, own):
        yield NodeDifference(kind="rollover", text=f"lacks a DNSSEC key that this node signs {zone} with")
    if missing_keys(own, peer):
        yield NodeDifference(kind="rollover", text=f"signs {zone} with a DNSSEC key that this node lacks")


def _differing(own: Mapping[str, str], peer: Mapping[str, str]) -> list[str]:
    return sorted(name for name in own.keys() | peer.keys() if own.get(name) != peer.get(name))
