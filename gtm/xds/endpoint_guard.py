# SPDX-License-Identifier: Apache-2.0
"""Keeps a new endpoint from the gateways until the assignment has the policies that select it. Pure.

The agent gives new endpoints to its gateways at once, but a manager learns their labels only from the next
report. Each assignment therefore lists all selectors, and which of them it enforces for each service.
Endpoints that no further policy selects need no manager.

Envoy applies endpoints before routes. An endpoint is therefore released only after the gateways have
acknowledged the assignment that guards it.
"""

from collections.abc import Collection

from gtm.model.enforced_selectors import ALL_SELECTORS, EnforcedSelectors, SelectorIndex, port_label
from gtm.model.ids import ServiceKey
from gtm.xds.gateway.localize import EndpointsByService, LocalEndpoint
from gtm.xds.resource import SIDECAR, Resource, XdsSnapshot
from gtm.xds.sidecar.inbound import pack_json, unpack_json

_NAME = "enforced-selectors"


def build_selectors_resource(enforced: EnforcedSelectors) -> Resource:
    return pack_json(_NAME, enforced)


class _Selectors:
    """The selectors of one assignment."""

    def __init__(self, resource: Resource | None) -> None:
        self.resource = resource
        enforced = unpack_json(resource, EnforcedSelectors) if resource else EnforcedSelectors()
        self._by_service, self._index = enforced.by_service, SelectorIndex(enforced.selectors)

    def guard(self, service: ServiceKey, endpoint: LocalEndpoint) -> bool:
        enforced = self._by_service.get(str(service), ())
        if enforced == ALL_SELECTORS or self.resource is None:
            return True
        ports = {endpoint.port, *endpoint.target_by_service_port.values()}
        labels = {*endpoint.labels.items(), *map(port_label, ports)}
        return set(self._index.matching(service.namespace, labels)).issubset(enforced)


class EndpointGuard:
    """Filters a cluster's endpoints. Keep one for as long as the caller keeps the results."""

    def __init__(self) -> None:
        self._in_use: list[_Selectors] = []
        """The selectors of the assignments that a gateway may have, oldest first."""
        self._is_outdated = False
        self._remaining: dict[ServiceKey, tuple[LocalEndpoint, ...]] = {}
        """The other endpoints of each service that has an unguarded one."""

    @property
    def awaits_gateways(self) -> bool:
        return len(self._in_use) > 1

    def confirm(self) -> bool:
        """Record that the gateways have the last assignment. Return whether `apply` may release endpoints."""
        del self._in_use[:-1]
        self._is_outdated = bool(self._remaining)
        return self._is_outdated

    def apply(
        self, assignment: XdsSnapshot, endpoints: EndpointsByService, changed_services: Collection[ServiceKey]
    ) -> tuple[EndpointsByService, Collection[ServiceKey]]:
        """Return the endpoints that may get traffic, and the services in which those have changed."""
        resource = assignment.of(SIDECAR).get(_NAME)
        outdated = {*changed_services, *(self._remaining if self._is_outdated else ())}
        if not self._in_use or resource != self._in_use[-1].resource:
            self._in_use = [
                *(each for each in self._in_use if each.resource != resource),
                _Selectors(resource),
            ]
            outdated = {*endpoints, *self._remaining}
        self._is_outdated = False
        changed = set(changed_services)
        for key in outdated:
            before, own = self._remaining.pop(key, None), endpoints.get(key, ())
            guarded = tuple(each for each in own if all(known.guard(key, each) for known in self._in_use))
            if len(guarded) < len(own):
                self._remaining[key] = guarded
            if before != self._remaining.get(key):
                changed.add(key)
        return {**endpoints, **self._remaining} if self._remaining else endpoints, changed
