# SPDX-License-Identifier: Apache-2.0
"""The options that a sidecar's bootstrap sends to the agent. Only the token selects the identity."""

import re
from collections.abc import Mapping
from dataclasses import asdict, dataclass, fields
from ipaddress import ip_address
from typing import Self

from gtm.model.document_base import LABEL
from gtm.model.errors import WireError
from gtm.model.ids import HostPortText, IpAddressText

CREDENTIAL_HEADER = "x-gtm-sidecar-token"
DEFAULT_OUTBOUND = "127.0.0.1:15001"
DEFAULT_INBOUND = str(ip_address(0))
_MAX_PORT = 65535

CommaSeparatedIpFamilies = str
"""`ipv4`, `ipv6`, `ipv4,ipv6`, or empty."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SidecarNodeMetadata:
    """A sidecar's node metadata.

    - `service`: the service that the workload implements, in the workload's namespace. '' = outbound only.
    - `inbound`: the IP address of the inbound listeners, unless the Sidecar resource sets `bind`.
    - `outbound`: `address:port` of the outbound listener. It must be a loopback address, because everyone who
      reaches the listener acts as the workload.
    - `intercept`: the IP families of an injected sidecar: `ipv4`, `ipv6` or `ipv4,ipv6`. '' = not injected.
    - `labels`, `named_ports`: an injected pod's labels and named container ports, as `name=value,...`.
    - `can_close_ports`: set if an injected pod's packet rules can close the ports that no service lists.
    - `probe_ports`: the container ports that the kubelet calls directly, as `number,...`.
    """

    service: str = ""
    inbound: IpAddressText = DEFAULT_INBOUND
    outbound: HostPortText = DEFAULT_OUTBOUND
    intercept: CommaSeparatedIpFamilies = ""
    labels: str = ""
    named_ports: str = ""
    can_close_ports: str = ""
    probe_ports: str = ""

    def __post_init__(self) -> None:
        if self.service and not re.fullmatch(LABEL, self.service):
            raise WireError(f"service {self.service[:80]!r} is not a service name; omit the namespace")
        if self.intercept not in {"", "ipv4", "ipv6", "ipv4,ipv6"}:
            raise WireError(f"intercept {self.intercept[:80]!r} must be 'ipv4', 'ipv6' or 'ipv4,ipv6'")
        if self.intercept and self.service:
            raise WireError("intercept excludes service, because the pod's labels select its services")
        for name, number in _parse_name_value_pairs(self.named_ports):
            if not _is_port(number):
                raise WireError(f"named port {name[:80]!r} must have a number between 1 and {_MAX_PORT}")
        if self.probe_ports and not all(map(_is_port, self.probe_ports.split(","))):
            raise WireError(f"probe_ports {self.probe_ports[:80]!r} must list port numbers, as in 80,8080")
        try:
            ip_address(self.inbound)
            address, port = self.outbound_socket
            is_local = ip_address(address).is_loopback
        except ValueError as error:
            raise WireError(f"invalid inbound or outbound address: {str(error)[:200]}") from error
        if not (is_local and 0 < port <= _MAX_PORT):
            raise WireError(
                f"outbound {self.outbound[:80]!r} must be a loopback address with a port, "
                "because its callers get the workload's identity"
            )

    @property
    def outbound_socket(self) -> tuple[str, int]:
        """The outbound listener's address and port."""
        address, _, port = self.outbound.rpartition(":")
        return address.strip("[]"), int(port)

    @property
    def ip_families(self) -> tuple[str, ...]:
        return tuple(self.intercept.split(","))

    @property
    def pod_labels(self) -> frozenset[tuple[str, str]]:
        return frozenset(_parse_name_value_pairs(self.labels))

    @property
    def container_ports(self) -> dict[str, int]:
        return {name: int(number) for name, number in _parse_name_value_pairs(self.named_ports)}

    @property
    def kubelet_ports(self) -> list[int]:
        return [int(number) for number in self.probe_ports.split(",") if number]

    def to_metadata(self) -> dict[str, str]:
        """Return the node metadata. The options of injected sidecars are omitted unless they are set."""
        return {name: value for name, value in asdict(self).items() if value or name == "service"}

    @classmethod
    def from_metadata(cls, metadata: Mapping[str, str]) -> Self:
        """Read the options from node metadata. Raises WireError if they are invalid."""
        return cls(**{field.name: metadata[field.name] for field in fields(cls) if field.name in metadata})


def _is_port(text: str) -> bool:
    return bool(re.fullmatch("[0-9]{1,5}", text)) and 0 < int(text) <= _MAX_PORT


def _parse_name_value_pairs(text: str) -> list[tuple[str, str]]:
    """Parse `name=value,...`."""
    items = (item.partition("=") for item in text.split(",") if item)
    return [(name, value) for name, _, value in items]
