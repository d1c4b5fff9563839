# SPDX-License-Identifier: Apache-2.0
"""An external host represented as a service, so that traffic rules apply to it like any other.

Users do not write this type. gtm.policy.translate.service_entry derives it from ServiceEntries.
"""

from collections.abc import Mapping
from typing import NamedTuple

from pydantic import Field

from gtm.model.document.global_service import GlobalService
from gtm.model.ids import PortNumber


class ExternalEndpoint(NamedTuple):
    """An external endpoint: IP address or name, port, labels and weight."""

    address: str
    port: int
    labels: tuple[tuple[str, str], ...] = ()
    weight: int = 1


class ExternalEndpoints(NamedTuple):
    """The endpoints of one port."""

    endpoints: tuple[ExternalEndpoint, ...]
    """The endpoints."""
    uses_logical_dns: bool = False
    """Whether connections survive changes to the name's addresses, as in Envoy's LOGICAL_DNS."""

    @property
    def forwarded_port(self) -> int:
        """The port to connect to if the only endpoint is a wildcard, which each caller fills in; else 0."""
        return self.endpoints[0].port if self.endpoints and self.endpoints[0].address.startswith("*") else 0


class ExternalHostService(GlobalService):
    """An external host. Its name is the host name, so it cannot collide with a GlobalService."""

    sites: Mapping[PortNumber, ExternalEndpoints] = Field(default={})
    """Endpoints by port."""

    @property
    def forwarded_ports(self) -> tuple[tuple[int, int], ...]:
        """Each port that has a `forwarded_port`, with that port. The first port has the number 0."""
        targets = [(port.port, self.sites[port.port].forwarded_port) for port in self.spec.ports]
        return tuple(
            (port if index else 0, target_port)
            for index, (port, target_port) in enumerate(targets)
            if target_port
        )

    @property
    def inner_hosts(self) -> tuple[str, ...]:
        """Only the external host name."""
        return (self.metadata.name,)
