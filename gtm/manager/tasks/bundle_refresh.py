# SPDX-License-Identifier: Apache-2.0
"""Refreshes federated trust bundles under `trust/<trust domain>`. Only the elected manager polls.

gtm.federation.refresh_schedule evaluates the responses. This fleet's own trust domains are never
changed, and a bundle is removed only when its Federation is deleted.
"""

import asyncio
import secrets
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from time import monotonic

import structlog
from prometheus_client import CollectorRegistry, Counter
from prometheus_client.metrics_core import GaugeMetricFamily, Metric

from gtm.federation import status
from gtm.federation.fetch import BundleEndpointConfig, FetchFailed, fetch_bundle
from gtm.federation.published import served_bundles
from gtm.federation.record import StoredBundle, parse_stored_bundle, render_stored_bundle
from gtm.federation.refresh_schedule import (
    FIRST_RETRY_S,
    apply_fetched_bundle,
    interval_s,
    manual_bundle_record,
    must_seed,
    parse_spec_bundle,
    wait_s,
)
from gtm.federation.status import TrustBundleState, TrustBundleStatus, trust_bundle_statuses
from gtm.identity.spiffe_id import SpiffeId
from gtm.identity.trust_bundle import Bundle, render_bundle
from gtm.model.document import Federation
from gtm.model.errors import StaleWrite, StoreUnavailable, WireError
from gtm.model.ids import MonotonicTime
from gtm.runtime.retry import Backoff
from gtm.runtime.supervision import log_and_suppress
from gtm.store import keys
from gtm.store.follower import Follower
from gtm.store.leader_election import Election
from gtm.store.protocol import Compare, Delete, Put, Store

ROLE = "bundle-refresh"
POLL_INTERVAL_S = 1.0
_FIRST_BUNDLE_S = 15.0
"""The time for an election, one fetch and the write of a new Federation's bundle."""
_MAX_CONCURRENT_FETCHES = 8
_MAX_WATCH_CHECKS, _WATCH_CHECK_INTERVAL_S = 100, 0.02
"""Number and interval of checks while waiting for this process's watch to deliver its own write."""

_log = structlog.get_logger()


@dataclass(slots=True)
class _BundlePollState:
    federation: Federation
    next_poll_at: MonotonicTime
    """The event loop time of the next poll."""
    failure_count: int = 0
    error: str = ""
    lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    store_backoff: Backoff = field(default_factory=lambda: Backoff(POLL_INTERVAL_S, FIRST_RETRY_S))
    """For failed writes to etcd. Each retry also fetches from the other owner's endpoint."""


class BundleRefresh:
    """Polls all Federations. Statuses and alerts are available on every manager. `election` is for ROLE."""

    def __init__(
        self,
        store: Store,
        follower: Follower,
        control_plane_trust_domain: str,
        election: Election,
        registry: CollectorRegistry,
    ) -> None:
        self._store = store
        self._follower = follower
        self._control_domain = control_plane_trust_domain
        self._election = election
        self._poll_states: dict[str, _BundlePollState] = {}
        self._missing_since: dict[str, MonotonicTime] = {}
        self._metrics = _BundleMetrics(registry, self.bundle_statuses)
        self._fetch_slots = asyncio.Semaphore(_MAX_CONCURRENT_FETCHES)

    def bundle_statuses(self) -> list[TrustBundleStatus]:
        """Return the statuses. A missing bundle has no alert at first, but a failed poll has its own."""
        statuses = trust_bundle_statuses(self._follower.world, self._control_domain, datetime.now(UTC))
        now = monotonic()
        self._missing_since = {
            each.trust_domain: self._missing_since.get(each.trust_domain, now)
            for each in statuses
            if each.state is TrustBundleState.MISSING
        }
        pending = {domain for domain, since in self._missing_since.items() if now - since < _FIRST_BUNDLE_S}
        return [replace(each, is_pending=each.trust_domain in pending) for each in statuses]

    def served(self) -> dict[str, Bundle]:
        return served_bundles(self._follower.world, self._control_domain)

    def bundle(self, trust_domain: str) -> str | None:
        own_bundle = self.served().get(trust_domain)
        federated = self._stored_bundle(trust_domain)
        bundle = own_bundle or (federated.bundle if federated else None)
        return render_bundle(bundle) if bundle else None

    @property
    def faults(self) -> list[str]:
        """Alerts about stale or expiring bundles and failed fetches."""
        with_incident = {
            dates.name
            for heartbeat in self._follower.world.heartbeats.values()
            for dates in heartbeat.overdue_certificates or ()
            if dates.is_root
        }
        others = [row for row in self.bundle_statuses() if row.trust_domain not in with_incident]
        alerts = list(status.trust_bundle_alerts(others))
        if self._election.leading or self._election.holder is None:
            return [*alerts, *self._own_alerts()]
        return [*alerts, *self._election.holder.notes]

    async def run(self) -> None:
        """Poll until cancelled. Joins the election only while there are bundles to fetch or remove."""
        campaign: asyncio.Task[None] | None = None
        async with asyncio.TaskGroup() as group:
            while True:
                has_work = bool(self._follower.world.federations() or self._orphaned_domains())
                if has_work and campaign is None:
                    campaign = group.create_task(self._election.run())
                elif not has_work and campaign is not None:
                    campaign.cancel()
                    campaign = None
                with log_and_suppress("federations_not_looked_at"):
                    self._start_due_tasks(group)
                await asyncio.sleep(POLL_INTERVAL_S)

    async def refresh(self, federation_name: str) -> TrustBundleStatus | None:
        """Fetch one bundle immediately, even if not elected. Returns None if the Federation does not exist.

        Raises StoreUnavailable, or FetchFailed, also if the fetched bundle is worse than the stored one.
        """
        federation = next(
            (
                candidate
                for candidate in self._follower.world.federations()
                if candidate.metadata.name == federation_name
            ),
            None,
        )
        if federation is None:
            return None
        poll_state = self._poll_states.get(federation_name) or _BundlePollState(federation, 0.0)
        async with poll_state.lock:
            await self._fetch(federation)
        poll_state.error = ""
        poll_state.failure_count = 0
        return next(
            bundle_status
            for bundle_status in self.bundle_statuses()
            if bundle_status.federation == federation_name
        )

    def _start_due_tasks(self, group: asyncio.TaskGroup) -> None:
        self._sync_poll_states()
        if not (self._election.leading and self._follower.connected):
            return
        for domain in self._orphaned_domains():
            group.create_task(self._remove(domain))
        now = _now()
        for poll_state in self._poll_states.values():
            if poll_state.next_poll_at <= now and not poll_state.lock.locked():
                poll_state.next_poll_at = now + POLL_INTERVAL_S
                group.create_task(self._poll(poll_state))

    def _sync_poll_states(self) -> None:
        federations = {
            federation.metadata.name: federation for federation in self._follower.world.federations()
        }
        for name in list(self._poll_states):
            current = federations.get(name)
            if current is None or current.spec != self._poll_states[name].federation.spec:
                del self._poll_states[name]
        for name, federation in federations.items():
            if name not in self._poll_states:
                # Poll a new or changed Federation immediately.
                self._poll_states[name] = _BundlePollState(federation, _now())

    async def _poll(self, poll_state: _BundlePollState) -> None:
        name = poll_state.federation.metadata.name
        federation = poll_state.federation
        async with poll_state.lock, self._fetch_slots:
            previous_error = poll_state.error
            retry_after_s = None
            with log_and_suppress("bundle_not_refreshed", federation=name) as outcome:
                try:
                    await self._fetch(federation)
                    poll_state.failure_count = 0
                    poll_state.error = ""
                    poll_state.store_backoff.reset()
                except StoreUnavailable:
                    poll_state.next_poll_at = _now() + poll_state.store_backoff.next_s()
                    return  # the follower already reports the etcd outage
                except FetchFailed as error:
                    poll_state.failure_count += 1
                    poll_state.error = str(error)
                    retry_after_s = error.retry_after_s
                    self._metrics.failures.labels(federation.spec.trust_domain).inc()
            if outcome.error:
                poll_state.failure_count += 1
                poll_state.error = outcome.error
            if poll_state.error != previous_error:
                _log.warning(
                    "bundle_kept" if poll_state.error else "bundle_well", name=name, reason=poll_state.error
                )
            stored = self._stored_bundle(federation.spec.trust_domain)
            interval = interval_s(stored.bundle, datetime.now(UTC)) if stored else 60.0
            jitter = secrets.randbelow(1000) / 1000
            poll_state.next_poll_at = _now() + wait_s(
                interval, poll_state.failure_count, jitter, retry_after_s
            )
            self._election.publish_notes(*self._own_alerts())

    async def _fetch(self, federation: Federation) -> None:
        """Adopt `spec.bundle` if it is new, fetch from the endpoint, and store the result."""
        spec = federation.spec
        domain = federation.spec.trust_domain
        now = self._follower.world.clock
        if domain == self._control_domain:
            raise FetchFailed(
                f"{domain} is this control plane's own trust domain; a Federation must name another"
            )
        previous = stored = self._stored_bundle(domain)
        if spec.bundle is not None and must_seed(previous, spec.bundle):
            try:
                stored = manual_bundle_record(parse_spec_bundle(spec.bundle, domain), spec.bundle, now)
            except WireError as error:
                raise FetchFailed(f"spec.bundle: {error}") from error
        alert = ""
        retry_after_s = None
        endpoint = _endpoint(federation)
        if endpoint is not None:
            try:
                fetched = await fetch_bundle(endpoint, self._verifying_bundle(endpoint, stored))
                outcome = apply_fetched_bundle(stored, fetched, endpoint.url, now)
                stored = outcome.bundle_to_store
                alert = outcome.alert
            except FetchFailed as error:
                alert = str(error)
                retry_after_s = error.retry_after_s
            except WireError as error:
                alert = str(error)
        if stored is not None and stored != previous:
            await self._put(stored)
        if endpoint is not None and alert:
            reason = alert if endpoint.url in alert else f"{endpoint.url}: {alert}"
            raise FetchFailed(reason, retry_after_s=retry_after_s)

    def _verifying_bundle(self, endpoint: BundleEndpointConfig, stored: StoredBundle | None) -> Bundle | None:
        """Return the bundle that verifies the endpoint: that of its SPIFFE ID's trust domain."""
        if endpoint.spiffe_id is None:
            return None
        domain = endpoint.spiffe_id.trust_domain
        if domain == endpoint.trust_domain:
            return stored.bundle if stored else None
        federated = self._stored_bundle(domain)
        return federated.bundle if federated else self.served().get(domain)

    def _stored_bundle(self, trust_domain: str) -> StoredBundle | None:
        text = self._follower.world.trust.get(trust_domain)
        with suppress(WireError):
            return parse_stored_bundle(text, trust_domain) if text is not None else None
        return None

    async def _put(self, stored: StoredBundle) -> None:
        key = keys.trust(stored.bundle.trust_domain)
        with suppress(StaleWrite):  # another manager stored an equally good bundle first
            revision = self._follower.world.revisions.get(key, 0)
            commit = await self._store.commit(
                [Compare(key, revision)], [Put(key, render_stored_bundle(stored).encode())]
            )
            for _ in range(_MAX_WATCH_CHECKS):
                if self._follower.world.position.revision >= commit.revision:
                    break
                await asyncio.sleep(_WATCH_CHECK_INTERVAL_S)

    def _orphaned_domains(self) -> list[str]:
        """Return the federated trust domains whose Federation was deleted."""
        declared = {document.spec.trust_domain for document in self._follower.world.federations()}
        undeclared = (domain for domain in self._follower.world.trust if domain not in declared)
        return [domain for domain in undeclared if self._stored_bundle(domain) is not None]

    async def _remove(self, trust_domain: str) -> None:
        key = keys.trust(trust_domain)
        with suppress(StaleWrite, StoreUnavailable):  # the next check retries if needed
            revision = self._follower.world.revisions.get(key, 0)
            await self._store.commit([Compare(key, revision)], [Delete(key)])
            _log.info("bundle_removed", trust_domain=trust_domain)

    def _own_alerts(self) -> list[str]:
        return [
            f"Federation {name}: {poll_state.error}"
            for name, poll_state in sorted(self._poll_states.items())
            if poll_state.error
        ]


def _now() -> float:
    return asyncio.get_running_loop().time()


def _endpoint(federation: Federation) -> BundleEndpointConfig | None:
    endpoint = federation.spec.bundle_endpoint
    if endpoint is None:
        return None
    return BundleEndpointConfig(
        trust_domain=federation.spec.trust_domain,
        url=endpoint.url,
        spiffe_id=SpiffeId.parse(endpoint.spiffe_id) if endpoint.spiffe_id else None,
        follow_redirects=endpoint.follow_redirects,
    )


class _BundleMetrics:
    """Collects bundle ages and expiry times at scrape time, on every manager."""

    def __init__(
        self, registry: CollectorRegistry, read_statuses: Callable[[], list[TrustBundleStatus]]
    ) -> None:
        self._read_statuses = read_statuses
        self.failures = Counter(
            "gtm_federation_fetch_failures",
            "Fetches of a federated bundle that failed or returned an unacceptable bundle",
            ["trust_domain"],
            registry=registry,
        )
        registry.register(self)

    def collect(self) -> Iterator[Metric]:
        age = GaugeMetricFamily(
            "gtm_federation_bundle_age_seconds",
            "Plan time since a federated bundle was last confirmed",
            labels=["trust_domain"],
        )
        expiry = GaugeMetricFamily(
            "gtm_bundle_expires_seconds",
            "Unix time at which the first and the last CA of a trust domain expire",
            labels=["trust_domain", "authority"],
        )
        alert = GaugeMetricFamily(
            "gtm_bundle_alarm",
            "1 while a trust domain's bundle has an alert; `state` is as in `gtm federation show`",
            labels=["trust_domain", "state"],
        )
        for bundle_status in self._read_statuses():
            if bundle_status.alert:
                alert.add_metric([bundle_status.trust_domain, bundle_status.state.value], 1)
            if bundle_status.age_s is not None:
                age.add_metric([bundle_status.trust_domain], bundle_status.age_s)
            for name, expires_at in (("first", bundle_status.first_end), ("last", bundle_status.last_end)):
                if expires_at is not None:
                    expiry.add_metric([bundle_status.trust_domain, name], expires_at.timestamp())
        yield from (age, expiry, alert)
