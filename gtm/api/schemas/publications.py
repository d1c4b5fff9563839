# SPDX-License-Identifier: Apache-2.0
"""The response schema for DNS publications."""

import msgspec

from gtm.dns.publish.report import Proposal
from gtm.model.ids import ErrorText


class PublicationView(msgspec.Struct, frozen=True, kw_only=True):
    """One publication as `gtm dns publish` shows it."""

    name: str
    """The name of the DnsPublication."""
    zone: str
    """The zone that it writes to."""
    target: str
    """The DNS server, provider, directory or Kubernetes namespace."""
    owner: str
    """The owner id in the ownership records. Only this owner's records are changed."""
    leader: str
    """The manager or `gtm up` node that publishes it, or empty if there is none."""
    state: str
    """`published`, `held`, `failing`, `waiting` (not tried yet), `elsewhere` (another manager publishes) or
    `refused` (another publication came first)."""
    fault: ErrorText = ""
    """Why it is failing, held or refused. Otherwise empty."""
    age_s: float | None = None
    """Seconds since the records were last up to date or held."""
    proposal: Proposal = Proposal()
    """The most recent changes."""
    min_ttl_s: int = 0
    """The shortest TTL that its records can have, or 0 if they have the service's TTL."""
