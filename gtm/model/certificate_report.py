# SPDX-License-Identifier: Apache-2.0
"""The record in which an agent reports the certificate of each public host, and what follows from it. Pure.

The agent compares the dates with its own clock, and reports the result. Routing reads only that result, so it
compares no clocks, and a silent agent's last report stays in effect. The site may have renewed since.
"""

from collections.abc import Mapping
from enum import StrEnum

import msgspec

from gtm.model.expiry import format_date
from gtm.model.ids import ClusterName, DnsName, Sentence, ServiceName, UnixTime
from gtm.model.public_https import PublicHttps
from gtm.model.report import ClusterProfile

MAX_HOSTS = 1000
MAX_ERRORS = 100
MAX_ERROR_LENGTH = 300


class CertificateStatus(StrEnum):
    """Whether a site's gateways have a certificate for a host."""

    VALID = "valid"
    EXPIRED = "expired"
    MISSING = "missing"
    """ACME or a Gateway's `certificateRefs` should supply a certificate, and has not."""
    NOT_CONFIGURED = "not-configured"
    """No certificate names the host, and the site's settings ask for none."""
    EXTERNAL = "external"
    """The agent cannot see it: TLS ends at a proxy or a backend, or an SDS server supplies it."""


class HostCertificateState(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """One host's certificate at one site. If its gateways differ, this is the worst of them."""

    status: CertificateStatus
    """Whether the site has the certificate."""
    from_s: UnixTime = 0.0
    """The start of a valid or expired certificate's validity."""
    until_s: UnixTime = 0.0
    """The expiry of a valid or expired certificate."""
    is_late: bool = False
    """Whether the first certificate or its renewal is overdue."""
    is_acme: bool = False
    """Whether the agent orders the certificate itself."""
    error: str = ""
    """Why the last attempt to get it failed. The text may come from a CA."""
    next_attempt_s: UnixTime = 0.0
    """When the agent orders again after an error, or 0."""
    is_redirected: bool = False
    """Whether the site redirects the host's plain HTTP requests to HTTPS."""
    is_by_wildcard: bool = False
    """Whether the certificate covers the host only by a wildcard."""

    @property
    def is_lacking(self) -> bool:
        """Whether an expected certificate is missing or has expired."""
        return self.status in (CertificateStatus.MISSING, CertificateStatus.EXPIRED)

    @property
    def may_need_none(self) -> bool:
        """Whether the site has no certificate, and no setting that asks for one for this very host.

        A Gateway's wildcard listener also matches the hosts that serve only plain HTTP.
        """
        is_unnamed = self.status is CertificateStatus.MISSING and not (self.is_acme or self.error)
        return is_unnamed or self.status is CertificateStatus.NOT_CONFIGURED


class CertificateReport(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """`clusters/<c>/certificates`. An agent whose gateways serve no TLS writes none, nor does 0.9.0."""

    hosts: dict[DnsName, HostCertificateState] = {}
    """Up to 1,000 hosts of the public listener. Those that need attention are listed first."""
    unlisted: int = 0
    """The number of further hosts."""
    are_unlisted_usable: bool = False
    """Whether there are further hosts, and all have a valid or an external certificate."""
    uses_lets_encrypt: bool = False
    """Whether the agent's CA is Let's Encrypt, whose rate limits `gtm doctor` knows."""

    def has_certificate(self, host: DnsName) -> bool:
        """Return False also for a host that the agent has not been assigned yet."""
        state = self.hosts.get(host)
        return state.status in _USABLE if state else self.are_unlisted_usable


_USABLE = (CertificateStatus.VALID, CertificateStatus.EXTERNAL)


class CertificateRow(msgspec.Struct, frozen=True, kw_only=True):
    """A host's certificate that is missing or late at one cluster, or whose last order has failed."""

    cluster: ClusterName
    """The name of the cluster."""
    host: DnsName
    """The host, which may be a wildcard."""
    service: ServiceName
    """The service that has the host in DNS. Empty if none has."""
    summary: Sentence
    """What is wrong."""
    has_clients: bool
    """Whether DNS sends any of the host's clients to the cluster."""
    certificate: HostCertificateState
    """The state of the certificate."""


def describe_certificate(host: DnsName, site: ClusterName, state: HostCertificateState) -> Sentence:
    """Describe a certificate that is missing, or that has not been renewed."""
    if not state.until_s:
        return f"{site} has no certificate for {host}"
    subject, date = f"the certificate for {host} in {site}", format_date(state.until_s)
    if state.status is CertificateStatus.EXPIRED:
        return f"{subject} expired at {date}"
    return f"{subject} expires at {date} and has not been renewed"


def bounded_report(states: Mapping[DnsName, HostCertificateState]) -> CertificateReport:
    """Return a report of limited size. Lacking certificates come first, then the earliest expiries."""

    def urgency(host: DnsName) -> tuple[bool, bool, bool, bool, float, str]:
        state = states[host]
        is_usable, is_external = state.status in _USABLE, state.status is CertificateStatus.EXTERNAL
        return not state.is_lacking, not state.is_late, is_usable, is_external, state.until_s, host

    ordered = sorted(states, key=urgency)
    listed, unlisted = ordered[:MAX_HOSTS], ordered[MAX_HOSTS:]
    with_error = set([host for host in listed if states[host].error][:MAX_ERRORS])
    return CertificateReport(
        hosts={
            host: msgspec.structs.replace(
                states[host], error=states[host].error[:MAX_ERROR_LENGTH] if host in with_error else ""
            )
            for host in listed
        },
        unlisted=len(unlisted),
        are_unlisted_usable=bool(unlisted) and all(states[host].status in _USABLE for host in unlisted),
    )


def site_has_certificate(
    report: CertificateReport | None, profile: ClusterProfile | None, host: DnsName
) -> bool:
    """Return whether HTTPS clients of a host can use a site.

    A site without a report counts as having its certificates, unless its gateways serve only plain HTTP.
    """
    if report is not None:
        return report.has_certificate(host)
    public = [gateway for gateway in profile.gateways if gateway.ports.public] if profile else []
    return not public or any(gateway.public_https != PublicHttps.NEVER for gateway in public)
