# SPDX-License-Identifier: Apache-2.0
"""The names that a gateway's bootstrap lists among its node's extensions, which show its age. Pure.

A bootstrap is a saved file, so it outlives upgrades.
"""

from collections.abc import Set as AbstractSet

from gtm.xds.gateway.connection_limits import PUBLIC_LIMIT
from gtm.xds.gateway.log_control import LOG_CONTROL
from gtm.xds.resources import names
from gtm.xds.resources.listener.tcp_sessions import TCP_SESSIONS

MARKERS = frozenset(
    {names.INTERNAL_LISTENERS, PUBLIC_LIMIT, LOG_CONTROL, TCP_SESSIONS, names.INLINE_HANDSHAKE_WAIT}
)
"""Every bootstrap since 0.8.0 lists these. The upgrade to 0.9.0 required no new bootstrap."""


def is_supported_bootstrap(envoy_extensions: AbstractSet[str]) -> bool:
    """Return whether this release can serve an Envoy with this bootstrap. Load reports are optional."""
    return envoy_extensions >= MARKERS and (
        names.SIGNALS not in envoy_extensions or envoy_extensions >= names.LOAD_REPORT_MARKERS
    )
