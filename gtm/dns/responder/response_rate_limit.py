# SPDX-License-Identifier: Apache-2.0
"""Response rate limiting (RRL), which limits reflection attacks that use spoofed source addresses.

It follows ISC-TN-2012-1 (Vixie and Schryver). An account for (prefix, kind, name) gains its rate each second,
a response costs 1, and the window bounds the debt. Memory use is bounded. The caller supplies the time and
exempts TCP and valid cookies.
"""

from enum import StrEnum

import msgspec

from gtm.dns.dnssec.records import NXNAME_BITMAP
from gtm.dns.geo.ranges import unmapped_packed
from gtm.dns.protocol.message import MalformedMessageError, question_name_end

_MAX_ACCOUNTS = 20000


class ResponseKind(StrEnum):
    """The category of a response. Each category has its own rate limit."""

    ANSWER = "answer"
    NODATA = "nodata"
    NXDOMAIN = "nxdomain"
    REFERRAL = "referral"
    ERROR = "error"
    ALL = "all"


class RateLimitAction(StrEnum):
    """The action for a response. SLIP sends it empty with TC set, so a real client retries over TCP."""

    SEND = "send"
    SLIP = "slip"
    DROP = "drop"


_ANSWER = ResponseKind.ANSWER
_SEND, _SLIP, _DROP = RateLimitAction.SEND, RateLimitAction.SLIP, RateLimitAction.DROP
"""Reading a member from its enum takes longer than a dictionary lookup."""


class ResponseRateLimits(msgspec.Struct, frozen=True, kw_only=True):
    """Responses per second to one client prefix; 0 means no limit. `all_per_s` counts all kinds together.

    With `slip` N, every Nth rate-limited response is truncated instead of dropped; 0 drops all of them.
    `window_s` is an account's maximum debt, in seconds of its rate.
    """

    answers_per_s: int = 0
    nodata_per_s: int = 0
    nxdomain_per_s: int = 0
    referrals_per_s: int = 0
    errors_per_s: int = 0
    all_per_s: int = 0
    slip: int = 2
    window_s: int = 15
    v4_prefix: int = 24
    """The prefix length that groups IPv4 clients."""
    v6_prefix: int = 56
    """The prefix length that groups IPv6 clients."""

    def active(self) -> bool:
        """Return whether any limit is set."""
        return any(self.rates().values())

    def rates(self) -> dict[ResponseKind, int]:
        return {
            ResponseKind.ANSWER: self.answers_per_s,
            ResponseKind.NODATA: self.nodata_per_s,
            ResponseKind.NXDOMAIN: self.nxdomain_per_s,
            ResponseKind.REFERRAL: self.referrals_per_s,
            ResponseKind.ERROR: self.errors_per_s,
            ResponseKind.ALL: self.all_per_s,
        }


class _RateLimitAccount(msgspec.Struct, gc=False):
    updated_at: int
    balance: int
    limited_count: int = 0


_RateLimitAccountKey = tuple[bytes, ResponseKind, bytes]


class RateLimiter:
    """Keeps accounts in two generations of up to 20,000, so active accounts survive a flood of new ones."""

    def __init__(self, limits: ResponseRateLimits) -> None:
        self.limits = limits
        self.counts: dict[tuple[ResponseKind, RateLimitAction], int] = {}
        self._rates = limits.rates()
        self._recent_accounts: dict[_RateLimitAccountKey, _RateLimitAccount] = {}
        self._older_accounts: dict[_RateLimitAccountKey, _RateLimitAccount] = {}

    def __len__(self) -> int:
        return len(self._recent_accounts) + len(self._older_accounts)

    def charge(
        self, client_network: bytes, kind: ResponseKind, response_key: bytes, now: float
    ) -> RateLimitAction:
        """Decide whether to send, slip or drop a response about `response_key` to `client_network`.

        `now` is monotonic.
        """
        action = self._spend((client_network, kind, response_key), self._rates[kind], now)
        all_rate = self.limits.all_per_s
        if action is _SEND and all_rate:
            kind = ResponseKind.ALL
            action = self._spend((client_network, kind, b""), all_rate, now)
        if action is not _SEND:
            self.counts[kind, action] = self.counts.get((kind, action), 0) + 1
        return action

    def _spend(self, key: _RateLimitAccountKey, rate_per_s: int, now: float) -> RateLimitAction:
        if not rate_per_s:
            return _SEND
        now_s = int(now)
        account = self._recent_accounts.get(key) or self._add_account(key, rate_per_s, now_s)
        if now_s > account.updated_at:
            account.balance = min(rate_per_s, account.balance + rate_per_s * (now_s - account.updated_at))
            account.updated_at = now_s
        account.balance -= 1
        if account.balance >= 0:
            return _SEND
        account.balance = max(account.balance, -rate_per_s * self.limits.window_s)
        account.limited_count += 1
        slip = self.limits.slip
        return _SLIP if slip and account.limited_count % slip == 0 else _DROP

    def _add_account(self, key: _RateLimitAccountKey, rate_per_s: int, now_s: int) -> _RateLimitAccount:
        """Add a new account, or one of the older generation, to the recent generation."""
        account = self._older_accounts.pop(key, None) or _RateLimitAccount(now_s, rate_per_s)
        if len(self._recent_accounts) >= _MAX_ACCOUNTS:
            self._older_accounts, self._recent_accounts = self._recent_accounts, {}
        self._recent_accounts[key] = account
        return account


def client_prefix(packed_address: bytes, limits: ResponseRateLimits) -> bytes:
    """Return the client network that identifies an account. IPv4 and IPv6 never share one."""
    address = unmapped_packed(packed_address)
    host_bits = 32 - limits.v4_prefix if len(address) == 4 else 128 - limits.v6_prefix
    return (int.from_bytes(address) >> host_bits << host_bits).to_bytes(len(address))


def classify_response(reply: bytes) -> tuple[ResponseKind, bytes]:
    """Return the kind of one of this server's responses, and the name for its account.

    For NXDOMAIN that is the zone's name.
    """
    rcode, authoritative = reply[3] & 0xF, reply[2] & 0x04
    if rcode not in (0, 3, 6):
        return ResponseKind.ERROR, b""
    try:
        question_end = question_name_end(reply) + 4
    except MalformedMessageError:
        return ResponseKind.ERROR, b""
    name = reply[12 : question_end - 4].lower()
    if rcode:
        return ResponseKind.NXDOMAIN, _first_owner(reply, question_end, name)
    if not authoritative:
        return ResponseKind.REFERRAL, _first_owner(reply, question_end, name)
    if not (reply[7] or reply[6] or reply[2] & 0x02):
        if NXNAME_BITMAP in reply:  # a compact denial, which has NXNAME instead of NXDOMAIN
            return ResponseKind.NXDOMAIN, _first_owner(reply, question_end, name)
        return ResponseKind.NODATA, name
    return _ANSWER, name + reply[question_end - 4 : question_end - 2]


def _first_owner(reply: bytes, question_end: int, qname: bytes) -> bytes:
    """Return the first record's owner (a zone or delegation) if it is a suffix of `qname`, else `qname`."""
    if len(reply) > question_end + 1 and reply[question_end] >= 0xC0:
        offset = (((reply[question_end] & 0x3F) << 8) | reply[question_end + 1]) - 12
        if 0 <= offset < len(qname):
            return qname[offset:]
    return qname


def slip_response(reply: bytes, query: bytes) -> bytes:
    """Build a slip response: the question, the TC flag, and an empty OPT record if the query had one."""
    try:
        question_end = question_name_end(reply) + 4
    except MalformedMessageError:
        return reply
    opt = b""
    query_opt = query[question_end:]
    if query_opt[:3] == b"\0\0\x29" and len(query_opt) >= 11:
        opt = b"\0\0\x29\x04\xd0\0\0" + bytes((query_opt[7] & 0x80, 0, 0, 0))
    flags = bytes((reply[2] | 0x02, reply[3] & 0xF0))
    return reply[:2] + flags + b"\0\1\0\0\0\0\0" + bytes((len(opt) > 0,)) + reply[12:question_end] + opt
