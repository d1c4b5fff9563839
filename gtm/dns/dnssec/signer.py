# SPDX-License-Identifier: Apache-2.0
"""Signs RRsets on demand, caches the signatures and rate-limits signing for nonexistent names.

Validity periods are quantized so that all servers produce the same signatures. Does no IO: private keys are
passed in as functions (gtm.dns.dnssec.algorithms).
"""

from collections.abc import Callable, Mapping
from hashlib import blake2b
from typing import Protocol
from zlib import crc32

from gtm.dns.answer_table.table import AnswerTable
from gtm.dns.dnssec.records import KEY_TYPES, RRSIG, canonical_rrset, rrsig_head
from gtm.dns.protocol.key_set import Signing, SigningKey
from gtm.dns.protocol.message import Rrset

STEP_S = 3600
"""Signing time is rounded down to the hour, so all servers renew signatures together."""

_SKEW_S = 3600
_RENEWALS = 4
"""A signature is renewed after a quarter of its validity period."""

_MAX_CACHED = 32768
_MIN_BURST = 4
"""The cost of the most expensive signature."""

SignBytes = Callable[[bytes], bytes]


class SignerProvider(Protocol):
    """Provides a worker's signer. `error` lists missing keys, and `signing_s` is the time spent signing."""

    error: str
    signing_s: float

    def signer(self, table: AnswerTable, now: float) -> Signer | None:
        """Return the current signer, which is the same object until the keys or the hour change."""


class MissingPrivateKey(Exception):
    """The private key that a zone needs is missing on this node."""


class SigningBudgetExceeded(Exception):
    """The rate limit on signatures for nonexistent names was exceeded."""


class SigningBudget:
    """A token bucket of `rate_per_s` signatures (0 is unlimited). `rejections` counts rejections."""

    __slots__ = ("_capacity", "_rate", "_tokens", "_updated_at", "rejections")

    def __init__(self, rate_per_s: float) -> None:
        self._rate = rate_per_s
        self._capacity = max(rate_per_s, _MIN_BURST)
        self._tokens = self._capacity
        self._updated_at = 0.0
        self.rejections = 0

    def is_spent(self, now: float) -> bool:
        """Return whether the bucket is empty, and count a rejection if it is."""
        spent = self._rate > 0 and self._tokens + max(0.0, now - self._updated_at) * self._rate < 1
        self.rejections += spent
        return spent

    def take(self, now: float, cost: int = 1) -> None:
        """Take `cost` tokens at wall time `now`. Raises SigningBudgetExceeded."""
        if not self._rate:
            return
        elapsed_s = max(0.0, now - self._updated_at)
        self._updated_at = now
        self._tokens = min(self._capacity, self._tokens + elapsed_s * self._rate)
        if self._tokens < cost:
            self.rejections += 1
            raise SigningBudgetExceeded
        self._tokens -= cost


class _SignaturePool:
    """A two-generation signature cache that keeps recently used entries."""

    __slots__ = ("_old", "_young")

    def __init__(self) -> None:
        self._young: dict[bytes, bytes] = {}
        self._old: dict[bytes, bytes] = {}

    def get(self, cache_key: bytes) -> bytes | None:
        signature = self._young.get(cache_key)
        if signature is None and (signature := self._old.pop(cache_key, None)) is not None:
            self.put(cache_key, signature)
        return signature

    def put(self, cache_key: bytes, signature: bytes) -> None:
        if len(self._young) >= _MAX_CACHED // 2:
            self._old, self._young = self._young, {}
        self._young[cache_key] = signature


class SignatureCache:
    """A server's signature cache. Nonexistent names are unbounded, so they use a separate pool.
    `created_count` counts new signatures and `hit_count` counts cache hits.
    """

    __slots__ = ("_existing_names", "_nonexistent_names", "created_count", "hit_count")

    def __init__(self) -> None:
        self._existing_names, self._nonexistent_names = _SignaturePool(), _SignaturePool()
        self.created_count = self.hit_count = 0

    def get(self, cache_key: bytes, *, is_nonexistent_name: bool) -> bytes | None:
        signature = (self._nonexistent_names if is_nonexistent_name else self._existing_names).get(cache_key)
        self.hit_count += signature is not None
        return signature

    def put(self, cache_key: bytes, signature: bytes, *, is_nonexistent_name: bool) -> None:
        self.created_count += 1
        (self._nonexistent_names if is_nonexistent_name else self._existing_names).put(cache_key, signature)


class Signer:
    """Signs RRsets during one time step. `sign_function_by_dnskey` maps DNSKEY RDATA to signing functions.

    `step_start` is wall time. `cache` is shared between steps. `budgets` are the UDP and TCP rate
    limits for nonexistent names.
    """

    def __init__(
        self,
        sign_function_by_dnskey: Mapping[bytes, SignBytes],
        now: float,
        cache: SignatureCache | None = None,
        udp_tcp_budgets: tuple[SigningBudget, SigningBudget] | None = None,
    ) -> None:
        self.keys = sign_function_by_dnskey
        self.created_by_dnskey: Mapping[bytes, int] = {}
        """The keys' creation times. A clock that is behind them cannot shorten their signatures."""
        self.step_start = int(now) // STEP_S * STEP_S
        self.cache = cache or SignatureCache()
        self.budgets = udp_tcp_budgets or (SigningBudget(0), SigningBudget(0))

    def renewed(self, now: float, sign_function_by_dnskey: Mapping[bytes, SignBytes] | None = None) -> Signer:
        """Return a signer for a new time step or new keys, or self if neither changed."""
        if sign_function_by_dnskey is None and int(now) // STEP_S * STEP_S == self.step_start:
            return self
        return Signer(
            self.keys if sign_function_by_dnskey is None else sign_function_by_dnskey,
            now,
            self.cache,
            self.budgets,
        )

    def spend(self, now: float, *, over_tcp: bool, cost: int = 1) -> None:
        """Charge the rate limit for a nonexistent name. Raises SigningBudgetExceeded."""
        self.budgets[over_tcp].take(now, cost)

    def sign(
        self,
        rrset: Rrset,
        origin: bytes,
        signing: Signing,
        *,
        original_ttl: int | None = None,
        charge_denial_budget: Callable[[], None] | None = None,
    ) -> Rrset:
        """Return the RRSIG records of `rrset`. `original_ttl` is the original TTL, if a lower one is served.

        Pass `charge_denial_budget` for a nonexistent name. It is called on each cache miss and may raise.
        Raises MissingPrivateKey.
        """
        signed_ttl = rrset.ttl if original_ttl is None else original_ttl
        is_key_rrset = rrset.rtype in KEY_TYPES
        inception, expiration = self._validity_window(rrset, signing.validity_s)
        created = max((self.created_by_dnskey.get(key.dnskey, 0) for key in signing.keys), default=0)
        if created >= self.step_start + STEP_S:
            expiration = created + signing.validity_s
        rrset_wire = canonical_rrset(rrset, signed_ttl)
        rdatas = tuple(
            self._rrsig_rdata(
                key,
                rrsig_head(rrset, signed_ttl, origin, key.algorithm, key.tag, inception, expiration),
                rrset_wire,
                charge_denial_budget,
            )
            for key in signing.keys
            if (key.entry if is_key_rrset else key.data)
        )
        return Rrset(rrset.owner, RRSIG, rrset.ttl, rdatas)

    def _rrsig_rdata(
        self,
        public_key: SigningKey,
        rrsig_header: bytes,
        rrset_wire: bytes,
        charge_denial_budget: Callable[[], None] | None,
    ) -> bytes:
        cache_key = blake2b(rrsig_header + rrset_wire, digest_size=16, key=public_key.dnskey[-32:]).digest()
        is_nonexistent = charge_denial_budget is not None
        signature = self.cache.get(cache_key, is_nonexistent_name=is_nonexistent)
        if signature is None:
            sign = self.keys.get(public_key.dnskey)
            if sign is None:
                raise MissingPrivateKey(public_key.tag)
            if charge_denial_budget is not None:
                charge_denial_budget()
            signature = sign(rrsig_header + rrset_wire)
            self.cache.put(cache_key, signature, is_nonexistent_name=is_nonexistent)
        return rrsig_header + signature

    def _validity_window(self, rrset: Rrset, validity_s: int) -> tuple[int, int]:
        """Return inception and expiration, staggered by RRset so that signatures do not expire together."""
        renewal_s = max(STEP_S, validity_s // _RENEWALS // STEP_S * STEP_S)
        offset = crc32(rrset.owner.lower(), rrset.rtype) % (renewal_s // STEP_S) * STEP_S
        inception = (self.step_start + offset) // renewal_s * renewal_s - offset
        return inception - _SKEW_S, inception + validity_s
