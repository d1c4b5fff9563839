# SPDX-License-Identifier: Apache-2.0
"""Defines and reads a gateway's count of connections from outside the private ranges, by port. Pure.

No tag holds the caller's address, because strangers could then create any number of statistics.
"""

from collections.abc import Iterable, Mapping

from gtm.xds.resources.names import ERRORS_STAT

DENIED_STAT, DENIED_PORT_TAG = f"{ERRORS_STAT}_by_source", "gtm_denied_port"


def read_denied_ports(counters: Iterable[tuple[Mapping[str, str], int]]) -> frozenset[int]:
    """Return the ports that have closed a connection, from the (tags, increase) pairs of a load report."""
    ports = (tags.get(DENIED_PORT_TAG, "") for tags, count in counters if count > 0)
    return frozenset(int(port) for port in ports if port.isdecimal())
