# SPDX-License-Identifier: Apache-2.0
"""Says which public listeners can serve a host that requires HTTPS. Pure."""

from collections.abc import Mapping
from enum import StrEnum

from gtm.model.ids import ClusterName
from gtm.model.report import ClusterProfile


class PublicHttps(StrEnum):
    """The hosts for which a request can reach a public listener as HTTPS."""

    ALWAYS = "always"
    """The listener has a default certificate, or trusts a proxy's `X-Forwarded-Proto`."""
    ACME = "acme"
    """The agent obtains each host's certificate, and reports those that are missing."""
    OWN_CERTIFICATE = "own-certificate"
    """Only the hosts whose Gateway supplies a certificate."""
    NEVER = "never"
    UNKNOWN = "unknown"
    """The agent does not report it."""


ListenersWithoutHttps = frozenset[tuple[ClusterName, PublicHttps]]


def public_https(
    *, has_certificate: bool, trusted_hops: int | None, has_acme: bool, has_host_certificates: bool
) -> PublicHttps:
    if has_certificate or trusted_hops:
        return PublicHttps.ALWAYS
    if has_acme:
        return PublicHttps.ACME
    return PublicHttps.OWN_CERTIFICATE if has_host_certificates else PublicHttps.NEVER


def listeners_without_https(profiles: Mapping[ClusterName, ClusterProfile]) -> ListenersWithoutHttps:
    """Return the clusters that have a public listener which is not known to serve HTTPS for every host."""
    known = {https.value: https for https in PublicHttps}
    return frozenset(
        (cluster, known.get(gateway.public_https or "", PublicHttps.UNKNOWN))
        for cluster, profile in profiles.items()
        for gateway in profile.gateways
        if gateway.ports.public
        and not gateway.is_foreign
        and gateway.public_https not in (PublicHttps.ALWAYS, PublicHttps.ACME)
    )
