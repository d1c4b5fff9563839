# SPDX-License-Identifier: Apache-2.0
"""Which endpoints a call can reach, and which resources select each of them."""

from dataclasses import dataclass

from tests.access.model import Application, Authentication, Destination, Endpoint, Pairs, Policy


@dataclass(frozen=True)
class Target:
    """One port of one endpoint, with the resources that select the endpoint."""

    endpoint: Endpoint
    ports: frozenset[int]
    policies: tuple[Policy, ...]
    authentications: tuple[Authentication, ...]

    @property
    def issuers(self) -> set[str]:
        return {each.issuer for each in self.authentications}


def targets(application: Application, destination: Destination) -> list[Target]:
    """Return the destination's endpoints in all clusters."""
    return [
        _target(application, destination, endpoint)
        for endpoint in destination.service.endpoints
        if destination.subset in {"", endpoint.version}
    ]


def _target(application: Application, destination: Destination, endpoint: Endpoint) -> Target:
    service = destination.service

    def selects(selector: Pairs) -> bool:
        """The endpoint or the GlobalService must have all of the labels."""
        service_labels = {"app": service.name} | dict(service.labels)
        return set(selector) <= set(endpoint.labels) or set(selector) <= set(service_labels.items())

    return Target(
        endpoint,
        frozenset([destination.port, destination.port + endpoint.port_offset]),
        tuple(each for each in application.policies.get(service.namespace, ()) if selects(each.selector)),
        tuple(
            each
            for each in application.authentications
            if each.namespace == service.namespace and selects(each.selector)
        ),
    )
