# SPDX-License-Identifier: Apache-2.0
"""The intermediate representation of a sidecar's inbound ports."""

from dataclasses import dataclass
from typing import Literal

from gtm.model.ids import HostOrIp, PortNumber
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
