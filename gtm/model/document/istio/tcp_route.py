# SPDX-License-Identifier: Apache-2.0
"""The `tcp` and `tls` routes of an Istio `VirtualService`."""

from ipaddress import ip_network
from typing import Annotated, Self

from pydantic import AfterValidator, Field, model_validator

from gtm.model.document.istio.http_route import DestinationPart, Weight
from gtm.model.document_base import Part, ValidPortNumber


def _canonical_cidr(text: str) -> str:
    block = str(ip_network(text, strict=False))
    if "%" in block:
        raise ValueError(f"{text!r} names an interface; write the address alone")
    return block


Block = Annotated[str, AfterValidator(_canonical_cidr)]
ServerName = Annotated[str, Field(pattern=r"^(\*|(\*\.)?[a-z0-9_-]+(\.[a-z0-9_-]+)*)$", max_length=253)]


class ConnectionMatchPart(Part):
    """Conditions on a connection. All must match."""

    destination_subnets: tuple[Block, ...] = Field(default=(), max_length=5)
    """Subnets for the address that the caller connected to, which is a gateway's. Never matches in `tls`."""
    source_subnet: Block | None = None
    """Subnet that contains the caller's address."""
    port: ValidPortNumber | None = None
    """The service's port."""
    gateways: tuple[str, ...] = ()
    """Overrides the VirtualService's `gateways` for this match."""
    source_labels: dict[str, str] = Field(default={})
    """Labels of the caller. Gateways cannot see them, so this condition never matches."""
    source_namespace: str = ""
    """Namespace of the caller. Gateways cannot see it, so this condition never matches."""


class TlsMatchPart(ConnectionMatchPart):
    """Conditions on a TLS connection. All must match."""

    sni_hosts: tuple[ServerName, ...] = Field(min_length=1, max_length=100)
    """Server names (SNI) to match, among the VirtualService's hosts. `*.example.com` matches subdomains."""


class ConnectionDestinationPart(Part):
    """A destination and its share of the connections."""

    destination: DestinationPart
    """The TCP or TLS service that receives the connections."""
    weight: Weight = 0
    """Weight relative to the other destinations. A single destination gets all connections."""


class TcpRoutePart(Part):
    """A routing rule for TCP connections."""

    match: tuple[ConnectionMatchPart, ...] = Field(default=(), max_length=10)
    """The rule applies if any entry matches. The more specific match wins, regardless of order. The default
    is all connections."""
    route: tuple[ConnectionDestinationPart, ...] = Field(min_length=1, max_length=100)
    """Destinations of matching connections."""

    @model_validator(mode="after")
    def _require_positive_weight(self) -> Self:
        if len(self.route) > 1 and not any(destination.weight for destination in self.route):
            raise ValueError("route: all weights are 0, so no destination would get a connection")
        return self


class TlsRoutePart(TcpRoutePart):
    """A routing rule for TLS connections."""

    match: tuple[TlsMatchPart, ...] = Field(min_length=1, max_length=10)
    """The rule applies if any entry matches."""
