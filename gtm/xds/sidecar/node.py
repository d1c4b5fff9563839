# SPDX-License-Identifier: Apache-2.0
"""The options that a sidecar's bootstrap sends to the agent. Only the token selects the identity."""

import re
from collections.abc import Mapping
from dataclasses import dataclass
from ipaddress import ip_address
from typing import Self

from gtm.model.document_base import LABEL
from gtm.model.errors import WireError

CREDENTIAL_HEADER = "x-gtm-sidecar-token"
DEFAULT_OUTBOUND = "127.0.0.1:15001"
DEFAULT_INBOUND = str(ip_address(0))
_MAX_PORT = 65535


@dataclass(frozen=True, slots=True, kw_only=True)
class SidecarOptions:
    """A sidecar's node metadata.

    - `service`: the service that the workload implements, in the workload's namespace. '' = outbound only.
    - `inbound`: the IP address of the inbound listeners, unless the Sidecar resource sets `bind`.
    - `outbound`: `address:port` of the outbound listener. It must be a loopback address, because everyone who
      reaches the listener acts as the workload.
    """

    service: str = ""
    inbound: str = DEFAULT_INBOUND
    outbound: str = DEFAULT_OUTBOUND

    def __post_init__(self) -> None:
        if self.service and not re.fullmatch(LABEL, self.service):
            raise WireError(f"service {self.service[:80]!r} is not a service name; omit the namespace")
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

    @classmethod
    def from_metadata(cls, metadata: Mapping[str, str]) -> Self:
        """Read the options from node metadata. Raises WireError if they are invalid."""
        return cls(
            **{name: metadata[name] for name in ("service", "inbound", "outbound") if name in metadata}
        )
