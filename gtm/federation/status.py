# SPDX-License-Identifier: Apache-2.0
"""Reports the source, age and CA expiry of each trust bundle, and whether it is stale or expiring.

Callers pass in wall-clock time, because certificate validity does not follow plan time.
"""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, fields, replace
from datetime import datetime, timedelta
from enum import StrEnum
from functools import lru_cache

from gtm.federation.published import served_bundles
from gtm.federation.record import parse_stored_bundle
from gtm.identity.svid import load_certificate
from gtm.identity.trust_bundle import Bundle
from gtm.model.document import Federation
from gtm.model.document.gray_failure import DEFAULT_GRAY_FAILURE
from gtm.model.errors import WireError
from gtm.model.ids import BundleUrlOrOrigin
from gtm.model.problem import Problem
from gtm.model.world import World

STALE_INTERVALS = 3
EXPIRING_DIVISOR = 6


class TrustBundleState(StrEnum):
    """The state of a trust bundle, from most to least severe."""

    MISSING = "missing"
    REVOKED = "revoked"
    EXPIRED = "expired"
    FAILING = "failing"
    """The bundle is usable, but calls to or from the partner fail."""
    EXPIRING = "expiring"
    STALE = "stale"
    GOOD = "good"


@dataclass(frozen=True, slots=True, kw_only=True)
class TrustBundleStatus:
    """The status of one trust domain's bundle.

    `federation` names the Federation resource and `age_s` is the plan time since the bundle was last
    confirmed. For a local trust domain they are empty and None. `first_end` and `last_end` are the earliest
    and latest CA expiry, or None if the bundle is empty.
    """

    trust_domain: str
    state: TrustBundleState
    federation: str = ""
    source: BundleUrlOrOrigin = ""
    """The bundle's origin: a URL, `document` for `spec.bundle`, or `published here`."""
    age_s: float | None = None
    authorities: int = 0
    """The number of CA certificates in the bundle."""
    sequence: int | None = None
    refresh_s: int = 0
    """The bundle's refresh interval, in seconds."""
    first_end: datetime | None = None
    last_end: datetime | None = None
    unchecked_clusters: tuple[str, ...] = ()
    """The clusters in which this partner's failed TLS handshakes would go unnoticed."""
    is_pending: bool = False
    """Whether the bundle is missing only because the managers have not had the time to store it."""

    @property
    def problem(self) -> Problem | None:
        """None if the bundle is healthy or about to be stored."""
        if self.is_pending:
            return None
        name = f"Federation {self.federation}" if self.federation else f"trust domain {self.trust_domain}"
        owner = "their" if self.federation else "our"
        fix = (
            "Get the partner's current bundle, and put it in `spec.bundle`" if self.federation else "Renew it"
        )
        match self.state:
            case TrustBundleState.MISSING:
                message = "no bundle is known, so its SVIDs are not trusted"
                fix = "Run `gtm federation refresh`"
            case TrustBundleState.REVOKED:
                message = "the bundle has no CA certificate, so its SVIDs are not trusted"
                fix = "Ask its owner"
            case TrustBundleState.EXPIRED:
                message = f"{owner} last CA expired at {self.last_end:%Y-%m-%d %H:%M} UTC"
            case TrustBundleState.FAILING:
                message = "calls or TLS handshakes fail"
                fix = "`gtm status` names the cause"
            case TrustBundleState.EXPIRING:
                message = f"{owner} last CA expires at {self.last_end:%Y-%m-%d %H:%M} UTC"
            case TrustBundleState.STALE:
                message = f"the bundle was last confirmed {self.age_s or 0:.0f} s ago and is kept"
                fix = "Try `gtm federation refresh`"
            case TrustBundleState.GOOD:
                return None
        return Problem(f"{name}: {message}", fix)

    @property
    def alert(self) -> str:
        """The problem as text, or an empty string."""
        problem = self.problem
        return f"{problem.message}. {problem.fix}" if problem else ""

    def row(self) -> dict[str, object]:
        """Return the status as the CLI and the API show it."""
        expiries = {"first_end": self.first_end, "last_end": self.last_end}
        return {
            **{field.name: getattr(self, field.name) for field in fields(self) if field.name != "is_pending"},
            **{name: expiry.isoformat() if expiry else None for name, expiry in expiries.items()},
            "alarm": self.alert,
        }


def trust_bundle_statuses(world: World, control_trust_domain: str, now: datetime) -> list[TrustBundleStatus]:
    """Return the status of local trust domains, then of federated ones, each sorted by name."""
    local = [
        trust_bundle_status(domain, bundle, now, source_url_or_label="published here")
        for domain, bundle in served_bundles(world, control_trust_domain).items()
    ]
    return [*local, *(_federated_status(federation, world, now) for federation in world.federations())]


def with_failed_calls(statuses: Iterable[TrustBundleStatus], world: World) -> list[TrustBundleStatus]:
    """Mark the partners whose real calls fail. A valid bundle can still lack the root that is in use."""
    failing = [
        sample
        for _, sample in world.current_calls()
        if sample.has_many_failures and sample.signal.error_ratio > DEFAULT_GRAY_FAILURE.error_rate
    ]
    usable = (TrustBundleState.GOOD, TrustBundleState.STALE, TrustBundleState.EXPIRING)
    return [
        replace(status, state=TrustBundleState.FAILING)
        if status.state in usable
        and any(
            status.federation in each.to_partners or status.trust_domain == each.from_partner
            for each in failing
        )
        else status
        for status in _with_unchecked_clusters(statuses, world)
    ]


def _with_unchecked_clusters(statuses: Iterable[TrustBundleStatus], world: World) -> list[TrustBundleStatus]:
    callers = {each.metadata.name for each in world.federations() if each.spec.inbound}
    unchecked = tuple(
        cluster
        for cluster in world.clusters()
        if any(
            each.connected and not each.logs_handshakes for each in world.gateways.get(cluster, {}).values()
        )
    )
    return [
        replace(each, unchecked_clusters=unchecked) if each.federation in callers else each
        for each in statuses
    ]


def trust_bundle_alerts(statuses: list[TrustBundleStatus]) -> Iterator[str]:
    return (status.alert for status in statuses if status.alert)


def _federated_status(federation: Federation, world: World, now: datetime) -> TrustBundleStatus:
    domain, name = federation.spec.trust_domain, federation.metadata.name
    try:
        stored = parse_stored_bundle(world.trust[domain], domain) if domain in world.trust else None
    except WireError:
        stored = None
    if stored is None:
        return TrustBundleStatus(trust_domain=domain, state=TrustBundleState.MISSING, federation=name)
    age_s = world.calendar.age_s(stored.fetched_at, world.clock)
    is_polled = federation.spec.bundle_endpoint is not None
    is_stale = is_polled and age_s > STALE_INTERVALS * stored.bundle.refresh_s
    return trust_bundle_status(domain, stored.bundle, now, name, stored.source, age_s, is_stale=is_stale)


def trust_bundle_status(
    trust_domain: str,
    bundle: Bundle,
    now: datetime,
    federation_name: str = "",
    source_url_or_label: str = "",
    since_confirmed_s: float | None = None,
    *,
    is_stale: bool = False,
) -> TrustBundleStatus:
    """Return the status of one bundle. `is_stale` means that it has not been refreshed for too long."""
    periods = [_validity_period(der) for der in bundle.x509_authorities]
    last = max(periods, key=lambda period: period[1], default=None)
    state = TrustBundleState.STALE if is_stale else TrustBundleState.GOOD
    if last is None:
        state = TrustBundleState.REVOKED
    elif last[1] <= now:
        state = TrustBundleState.EXPIRED
    elif last[1] - now < _expiry_warning_period(last[1] - last[0]):
        state = TrustBundleState.EXPIRING
    return TrustBundleStatus(
        trust_domain=trust_domain,
        state=state,
        federation=federation_name,
        source=source_url_or_label,
        age_s=since_confirmed_s,
        authorities=len(periods),
        sequence=bundle.sequence,
        refresh_s=bundle.refresh_s,
        first_end=min((end for _, end in periods), default=None),
        last_end=last[1] if last else None,
    )


@lru_cache(maxsize=1 << 12)
def _validity_period(der: bytes) -> tuple[datetime, datetime]:
    certificate = load_certificate(der)
    return certificate.not_valid_before_utc, certificate.not_valid_after_utc


def _expiry_warning_period(lifetime: timedelta) -> timedelta:
    """Return how long before CA expiry to warn: a sixth of its lifetime, up to 30 days."""
    return min(lifetime / EXPIRING_DIVISOR, timedelta(days=30))
