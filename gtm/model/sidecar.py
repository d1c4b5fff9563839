# SPDX-License-Identifier: Apache-2.0
"""The intermediate representation of a sidecar's inbound ports."""

from collections.abc import Collection
from dataclasses import dataclass
from typing import Literal

from msgspec import Struct

from gtm.model.ids import HostOrIp, PortNumber, ServiceKey
from gtm.model.security import ServiceSecurity

InboundProtocol = Literal["http1", "http2", "tcp", "tls"]
OTHER_PORTS = 0
"""The port number that represents all ports that neither the GlobalService nor its policies name."""


@dataclass(frozen=True, slots=True, kw_only=True)
class InboundPort:
    """A port on which a service's sidecars listen, and the application's address behind it."""

    port: int
    protocol: InboundProtocol
    application_address: tuple[HostOrIp, PortNumber] | None
    """None means the address that the client dialled."""
    security: ServiceSecurity
    accepts_plaintext: bool

    @property
    def has_policies(self) -> bool:
        """Whether the port has any authentication or authorization policy."""
        return self.security.has_any_policy or not self.accepts_plaintext


@dataclass(frozen=True, slots=True, kw_only=True)
class InjectedPort:
    """A service port's policies for injected sidecars, which proxy either its requests or its connections."""

    as_http: InboundPort
    as_tcp: InboundPort


PortsByLabels = tuple[tuple[frozenset[tuple[str, str]], tuple[InjectedPort, ...]], ...]
"""The labels of each group of a service's pods, with the ports and policies of that group."""


class PodPolicy[CallersT](Struct, frozen=True, kw_only=True):
    """An ALLOW or DENY policy, as it applies to the ports of a pod that no service lists."""

    namespace: str | None
    """None means every namespace."""
    labels: tuple[tuple[str, str], ...] | None
    """The selector. None if the policy has targets instead."""
    services: tuple[ServiceKey, ...]
    """The services that the selector matches."""
    service_names: tuple[str, ...]
    """The names of the targets."""
    allows: bool
    closes_ports: bool
    callers_by_port: dict[int, CallersT]
    """The callers that match, for OTHER_PORTS and for each port that a rule names."""

    def selects(
        self, namespace: str, labels: frozenset[tuple[str, str]], services: Collection[ServiceKey]
    ) -> bool:
        """Return whether the policy selects a pod, or one of the pod's services."""
        return self.namespace in {None, namespace} and (
            (self.labels is not None and labels.issuperset(self.labels))
            or any(key in self.services or key.name in self.service_names for key in services)
        )
