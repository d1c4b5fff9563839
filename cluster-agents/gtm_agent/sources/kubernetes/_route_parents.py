# SPDX-License-Identifier: Apache-2.0
"""Resolves a route's `parentRefs` to Gateways, directly or through ListenerSets (GEP-1713).

A route with a parent that cannot be resolved keeps its previous parents, so that an edit never withdraws
hosts that are still served. It keeps none of a deleted Gateway, whose addresses may now be someone else's.
"""

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

import msgspec

from gtm.model.document.gateway_api.http_route import CONTROLLER_NAME
from gtm.model.ids import ServiceKey
from gtm_agent.health._saved_addresses import SavedAddresses
from gtm_agent.kubernetes.ingress_types import (
    KubeGateway,
    KubeGatewayListener,
    KubeListenerSet,
    KubeRoute,
    ParentRef,
)

_MESH_KINDS = frozenset({"Service", "ServiceImport", "GlobalService"})
"""Parents that select callers inside the cluster, and have no load balancer."""

ParentKey = tuple[str, ServiceKey]
"""Kind and name of a parent."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Attachment:
    """The listeners that one of a route's `parentRefs` selects. There are none if it rejected the route."""

    parent: ParentKey
    gateway: ServiceKey
    listeners: tuple[KubeGatewayListener, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class RouteParents:
    """A route's attachments, including those that it keeps because of the parents in `blocking`."""

    attachments: tuple[Attachment, ...] = ()
    unresolved: frozenset[ParentKey] = frozenset()
    blocking: frozenset[ParentKey] = frozenset()

    def involves(self, changed: set[ParentKey]) -> bool:
        """Return whether a change of these objects can affect the route."""
        return bool(self.unresolved) or any(
            each.parent in changed or ("Gateway", each.gateway) in changed for each in self.attachments
        )


class ParentHistory:
    """Each route's last parents, by its kind and name. Without a `path`, a restart forgets them."""

    def __init__(self, path: Path | None = None) -> None:
        self.saved = SavedAddresses(path)
        self._current: dict[ParentKey, tuple[str, RouteParents]] = {}
        """The UID and parents of each route."""
        self._is_listed = False

    def current(self, route: ParentKey) -> RouteParents:
        return self._current[route][1] if route in self._current else RouteParents()

    def previous(self, route: ParentKey, uid: str) -> RouteParents:
        """The first lists arrive in any order, so the saved parents stay in effect until all have arrived."""
        if not self._is_listed:
            with suppress(ValueError, msgspec.MsgspecError):
                saved_uid, text = self.saved.get(_saved_name(route))
                if saved_uid == uid:
                    return msgspec.json.decode(text, type=RouteParents)
        return self.current(route)

    def record(self, route: ParentKey, uid: str, parents: RouteParents) -> None:
        self._current[route] = uid, parents
        if self._is_listed:
            fields = (uid, msgspec.json.encode(parents, order="deterministic").decode())
            self.saved.set(_saved_name(route), fields if parents.attachments else ())

    def forget(self, route: ParentKey) -> None:
        self._current.pop(route, None)
        self.saved.set(_saved_name(route), ())

    def finish_listing(self) -> None:
        """Replace the previous run's records, once."""
        if not self._is_listed:
            self._is_listed = True
            for name in self.saved.by_name.keys() - set(map(_saved_name, self._current)):
                self.saved.set(name, ())
            for route, (uid, parents) in list(self._current.items()):
                self.record(route, uid, parents)


def _saved_name(route: ParentKey) -> str:
    kind, key = route
    return f"{kind} {key}"


def resolve_parents(
    route: KubeRoute,
    gateways: Mapping[ServiceKey, KubeGateway],
    listener_sets: Mapping[ParentKey, KubeListenerSet],
    previous: RouteParents,
) -> RouteParents:
    attachments: list[Attachment] = []
    unresolved: set[ParentKey] = set()
    for reference in route.spec.parent_refs or ():
        parent = _parent_key(route, reference)
        if found := _gateway_and_listeners(parent, gateways, listener_sets):
            listeners = () if _is_rejected(route, reference) else _selected(found[1], reference)
            attachments.append(Attachment(parent=parent, gateway=found[0], listeners=listeners))
        elif reference.kind not in _MESH_KINDS:
            unresolved.add(parent)
    # A shared manifest may list another cluster's Gateway. That must not keep a parent that is removed later.
    blocking = unresolved - (previous.unresolved - previous.blocking) if attachments else unresolved
    resolved = {each.parent for each in attachments}
    kept = [
        each
        for each in (previous.attachments if blocking else ())
        if each.listeners and each.parent not in resolved and each.gateway in gateways
    ]
    return RouteParents(
        attachments=(*attachments, *kept),
        unresolved=frozenset(unresolved),
        blocking=frozenset(blocking if kept else ()),
    )


def _gateway_and_listeners(
    parent: ParentKey,
    gateways: Mapping[ServiceKey, KubeGateway],
    listener_sets: Mapping[ParentKey, KubeListenerSet],
) -> tuple[ServiceKey, tuple[KubeGatewayListener, ...]] | None:
    kind, key = parent
    if kind == "Gateway":
        return (key, gateways[key].spec.listeners) if key in gateways else None
    if (listener_set := listener_sets.get(parent)) is None:
        return None
    reference = listener_set.spec.parent_ref
    gateway_key = ServiceKey(reference.namespace or key.namespace, reference.name)
    gateway = gateways.get(gateway_key) if reference.kind == "Gateway" else None
    return (gateway_key, listener_set.spec.listeners) if gateway and _admits(gateway, listener_set) else None


def _admits(gateway: KubeGateway, listener_set: KubeListenerSet) -> bool:
    """A Gateway admits no ListenerSet by default. Only its controller evaluates a namespace selector."""
    accepted = {each.status for each in listener_set.status.conditions or () if each.type == "Accepted"}
    match gateway.spec.allowed_listeners.namespaces.source:
        case "All":
            return "False" not in accepted
        case "Same":
            return "False" not in accepted and gateway.metadata.namespace == listener_set.metadata.namespace
        case "Selector":
            return "True" in accepted
        case _:
            return False


def _parent_key(route: KubeRoute, reference: ParentRef) -> ParentKey:
    return reference.kind, ServiceKey(reference.namespace or route.metadata.namespace, reference.name)


def _selected(
    listeners: tuple[KubeGatewayListener, ...], reference: ParentRef
) -> tuple[KubeGatewayListener, ...]:
    return tuple(
        listener
        for listener in listeners
        if reference.section_name in (None, listener.name) and reference.port in (None, listener.port)
    )


def _is_rejected(route: KubeRoute, reference: ParentRef) -> bool:
    """Return whether the parent rejected the route. A missing status is not a rejection."""
    return any(
        condition.type == "Accepted" and condition.status == "False"
        for status in route.status.parents or ()
        if status.controller_name != CONTROLLER_NAME
        and _parent_key(route, status.parent_ref) == _parent_key(route, reference)
        and status.parent_ref.section_name == reference.section_name
        and status.parent_ref.port == reference.port
        for condition in status.conditions
    )
