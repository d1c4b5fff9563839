# SPDX-License-Identifier: Apache-2.0
"""The response that describes the DNS answer for one client address."""

import msgspec

from gtm.model.ids import Sentence, SourceName


class AnswerRecords(msgspec.Struct, frozen=True, kw_only=True):
    """The responses to one query type."""

    type: str
    """`A` or `AAAA`."""
    rcode: str
    """The response code, such as NOERROR."""
    ttl_s: int | None
    """The lowest TTL of the records, or null without records."""
    records: list[str]
    """Every address or CNAME target that a response can hold."""
    varies: bool
    """Whether each response holds only some of `records`."""


class ClientAnswer(msgspec.Struct, frozen=True, kw_only=True):
    """Where one client address goes."""

    address: str
    """The client's address."""
    source: SourceName
    """The client's traffic source, as `clients:<locality>`."""
    rule: Sentence
    """Why the client is in that locality."""
    host: str
    """The service's host that was looked up. Empty if the service has none."""
    is_served: bool
    """True if `answers` are this process's own responses, and false if they come from the plan."""
    answers: list[AnswerRecords]
    """The responses by query type."""
    notes: list[Sentence]
    """Reasons why a real client may get another answer."""
