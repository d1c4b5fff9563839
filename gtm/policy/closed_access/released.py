# SPDX-License-Identifier: Apache-2.0
"""Lists the causes of closed access that the minimum version already enforces."""

ENFORCED_CAUSES = frozenset(
    {
        "any-identity",
        "caller-address",
        "caller-gateway",
        "caller-identity",
        "client-gateway",
        "gateway-claims",
        "gateway-connections",
        "gateway-restriction",
        "gateway-selector",
        "https-only",
        "https-redirect",
        "missing-gateway",
        "private-port",
        "private-ranges",
        "private-route",
        "removed-token",
        "residency",
        "residency-gap",
        "service-claims",
        "skipped-filter",
        "skipped-tls",
        "source-match",
        "unlisted-ports",
        "unmet-tls",
        "wildcard-tls",
    }
)
"""These never stop an upgrade. A default that closes more than that release does needs a new cause."""
