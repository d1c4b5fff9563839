# SPDX-License-Identifier: Apache-2.0
"""A zone's transfer ACL and NOTIFY targets. Answer tables contain them, so this module has few imports."""

from ipaddress import ip_network

import msgspec

from gtm.dns.geo.ranges import IPAddress, unmapped

NetworkAndKeyName = tuple[str, bytes]
"""A network, and a TSIG key name in wire format."""
HostPortAndKeyName = tuple[str, int, bytes]
"""A secondary's host and port, and a TSIG key name in wire format."""
ClientLocalityNumber = int
"""An index into the answer table's sorted client localities."""


class ZoneTransferRules(msgspec.Struct, frozen=True, array_like=True):
    """A zone's transfer rules. `allow` holds pairs of a network and a TSIG key name in wire format; both must
    match, and an empty value matches anything. `notify` holds each secondary's host, port and key. `locality`
    is the index of the client locality whose steered answers secondaries receive. With `node_serials`, each
    node assigns the zone's serials itself, so two nodes may use one serial for different content.
    """

    allow: tuple[NetworkAndKeyName, ...] = ()
    notify: tuple[HostPortAndKeyName, ...] = ()
    locality: ClientLocalityNumber = 0
    node_serials: bool = False

    def allows(self, client: IPAddress, tsig_key_name: bytes) -> bool:
        """Return whether a client may transfer the zone.

        `tsig_key_name` names the TSIG key that signed its query.
        """
        address = unmapped(client)
        return any(
            (not required_key or required_key == tsig_key_name)
            and (not network or address in ip_network(network))
            for network, required_key in self.allow
        )
