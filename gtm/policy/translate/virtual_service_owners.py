# SPDX-License-Identifier: Apache-2.0
"""Decides which VirtualServices own each authority, for internal callers and for public clients. Pure.

Only hosts, gateways and age decide ownership; destinations and actions are not compared.
"""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from gtm.model.document import VirtualService
from gtm.model.document.index import Rank, Ranked, TrackedTables, key_by_rank, sort_by_rank
from gtm.model.ids import DocumentKey
from gtm.policy.incremental.memo import Memo
from gtm.policy.index.hosts import MESH, HostIndex, host_breadth

IsWildcardAndNegatedLength = tuple[bool, int]
"""The sort key from `host_breadth`: exact hosts first, then wildcards from longest to shortest."""


class HostOwner(NamedTuple):
    """The owner of an authority, and the specificity (`host_breadth`) of the host that matched.

    `merged_documents` are newer VirtualServices for the same host and Gateway. As in Istio, their routes are
    merged.
    """

    document: VirtualService
    host_breadth: IsWildcardAndNegatedLength
    merged_documents: tuple[VirtualService, ...] = ()


class _VirtualServiceHostClaim(NamedTuple):
    """A VirtualService's claim on an authority, through its most specific matching host.

    It can be for internal callers, for public clients of `gateway_pod_selectors`, or name no gateway.
    """

    document: VirtualService
    host_breadth: IsWildcardAndNegatedLength
    for_internal_callers: bool
    for_public_clients: bool
    names_no_gateway: bool
    gateway_pod_selectors: frozenset[str]


@dataclass(frozen=True)
class VirtualServiceHostOwners(TrackedTables):
    """The claims on each authority, which determine its owners for internal callers and public clients."""

    claims_by_authority: Mapping[str, Mapping[Rank, _VirtualServiceHostClaim]] = field(default_factory=dict)

    def _owners_by_listener(self, authority: str) -> tuple[VirtualService | None, VirtualService | None]:
        """Return the owner for internal callers and the owner for public clients."""
        internal = public = default = None
        for claim in reversed(self._sorted_claims(authority)):
            if claim.for_internal_callers:
                internal = claim.document
            if claim.for_public_clients:
                public = claim.document
            if claim.names_no_gateway:
                default = claim.document
        return internal, public or default

    def _gateway_owner(self, authority: str) -> HostOwner | None:
        """Return the owner for public clients among the VirtualServices that name a gateway."""
        public_claims = [claim for claim in self._sorted_claims(authority) if claim.for_public_clients]
        if not public_claims:
            return None
        first, *later = public_claims
        merged = (
            claim.document
            for claim in later
            if claim.host_breadth == first.host_breadth
            and claim.gateway_pod_selectors & first.gateway_pod_selectors
        )
        return HostOwner(first.document, first.host_breadth, tuple(merged))

    def _merged_with_owner(self, authority: str) -> tuple[VirtualService, ...]:
        return owner.merged_documents if (owner := self._gateway_owner(authority)) else ()

    def _sorted_claims(self, authority: str) -> list[_VirtualServiceHostClaim]:
        claims = self.claims_by_authority.get(authority, {})
        if len(claims) > 1:
            return sorted(sort_by_rank(claims), key=lambda claim: claim.host_breadth)
        return [*claims.values()]

    def owner(
        self, authority: str, *, for_internal_callers: bool, route_host_breadth: tuple[bool, int]
    ) -> VirtualService | None:
        """Return the VirtualService that overrides Gateway API routes for an authority, if any.

        For public clients, a Gateway API route wins if its host, of the given `route_host_breadth`, is more
        specific.
        """
        if for_internal_callers:
            return self._owners_by_listener(authority)[0]
        owner = self._gateway_owner(authority)
        return owner.document if owner is not None and owner.host_breadth <= route_host_breadth else None

    @property
    def merge_groups(self) -> dict[tuple[DocumentKey, ...], HostOwner]:
        """Return each distinct group of VirtualServices that share an authority."""
        shared = [
            owner
            for owner in map(self._gateway_owner, sorted(self.claims_by_authority))
            if owner and owner.merged_documents
        ]
        return {
            tuple(document.key for document in (owner.document, *owner.merged_documents)): owner
            for owner in shared
        }

    def group_by_merged(
        self, authorities: Iterable[str]
    ) -> Iterator[tuple[tuple[VirtualService, ...], frozenset[str]]]:
        """Group `authorities` by the newer VirtualServices merged with the owner for public clients."""
        groups: dict[tuple[DocumentKey, ...], tuple[tuple[VirtualService, ...], set[str]]] = {}
        for name in sorted(authorities):
            merged = self._merged_with_owner(name)
            groups.setdefault(tuple(document.key for document in merged), (merged, set()))[1].add(name)
        yield from ((merged, frozenset(hosts)) for merged, hosts in groups.values())

    def owned_hosts(
        self, document: VirtualService, authorities: Iterable[str]
    ) -> dict[tuple[bool, bool], frozenset[str]]:
        """Return the authorities that a VirtualService owns, keyed by (owned internally, owned publicly)."""
        groups: dict[tuple[bool, bool], set[str]] = {}
        for name in sorted(authorities):
            internal_owner, public_owner = self._owners_by_listener(name)
            listeners = internal_owner is document, public_owner is document
            if any(listeners):
                groups.setdefault(listeners, set()).add(name)
        return {listeners: frozenset(hosts) for listeners, hosts in groups.items()}

    def conflicting_owner(self, document: VirtualService, authority: str) -> VirtualService | None:
        """Return the other owner, if any, of an authority for traffic that `document` clearly targets."""
        internal, public, _ = _traffic_scope(document)
        internal_owner, public_owner = self._owners_by_listener(authority)
        if internal and internal_owner is not None and internal_owner.key != document.key:
            return internal_owner
        owner = public_owner if public else None
        merged = self._merged_with_owner(authority)
        is_included = owner is None or document.key in {owner.key, *(member.key for member in merged)}
        return None if is_included else owner


NO_OWNERS = VirtualServiceHostOwners()
"""The state in which no VirtualService owns an authority."""


def assign_host_owners(
    documents: Ranked[VirtualService], host_index: HostIndex, memo: Memo | None = None
) -> VirtualServiceHostOwners:
    """Assign each authority to the oldest VirtualService that names it, merged with others at its Gateway.

    Exact hosts win over wildcards, and longer wildcards over shorter ones. A VirtualService gets no host that
    its Gateway accepts only for others. As in Istio, a VirtualService without gateways applies to internal
    callers. It also applies to public clients if no VirtualService for the host names a gateway.
    """
    return VirtualServiceHostOwners(
        (memo or Memo()).map_grouped(_host_claims, key_by_rank(documents), host_index)
    )


def _traffic_scope(document: VirtualService) -> tuple[bool, bool, bool]:
    """Return whether routes target (internal callers, named gateways, no gateway in particular)."""
    gateway_lists = {
        gateways or document.spec.gateways
        for route in document.spec.http
        for gateways in [match.gateways for match in route.match] or [()]
    }
    has_no_gateway = () in gateway_lists
    return (
        has_no_gateway or any(MESH in gateways for gateways in gateway_lists),
        any(name != MESH for gateways in gateway_lists for name in gateways),
        has_no_gateway,
    )


def _host_claims(document: VirtualService, host_index: HostIndex) -> dict[str, _VirtualServiceHostClaim]:
    internal, public, has_no_gateway = _traffic_scope(document)
    listeners = host_index.attached_listeners(document) if public else []
    gateway_selectors = host_index.gateway_selectors_of(document) if public else frozenset()
    claims: dict[str, _VirtualServiceHostClaim] = {}
    if not document.spec.http:
        return claims
    for host in sorted(document.spec.hosts, key=host_breadth):
        claim = _VirtualServiceHostClaim(
            document,
            host_breadth(host),
            internal,
            for_public_clients=False,
            names_no_gateway=has_no_gateway,
            gateway_pod_selectors=gateway_selectors,
        )
        for names in host_index.match_hosts(document, host).values():
            for name in names:
                if host_index.admits(listeners, name):
                    claims.setdefault(name, claim._replace(for_public_clients=True))
                elif any(listener.admits(name) for listener in listeners):
                    # The host is another namespace's. A route without gateways must not bring in the others.
                    claims.setdefault(name, claim._replace(names_no_gateway=False))
                else:
                    claims.setdefault(name, claim)
    return claims
