# SPDX-License-Identifier: Apache-2.0
"""Leader election between the agents of one cluster, on a Kubernetes Lease.

The active agent renews the Lease and labels its pod, so that a Service can select it. The heartbeat in etcd
(see `heartbeat_lease`) fences out a second writer, so the active agent stays active while the API
server is down. A standby takes the Lease after it has watched it go unrenewed on a working API server. No
clocks of two machines are compared.
"""

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from datetime import UTC, datetime

import msgspec
import structlog
from prometheus_client import CollectorRegistry, Gauge

from gtm.kubernetes.client import (
    CONFLICT,
    NOT_FOUND,
    UNREACHABLE,
    KubernetesApi,
    KubernetesApiError,
    retry_after,
)
from gtm.kubernetes.objects import KubernetesObject
from gtm.model.ids import ServiceKey
from gtm.monitor.witness.heartbeat_lease import TakenOver
from gtm.runtime.retry import Backoff
from gtm.runtime.waiting import cancel_and_wait

_log = structlog.get_logger()

LEADER_LABEL = "gtm.internal/speaks"
LEASE_DURATION_S = 5
RENEW_INTERVAL_S = 1.5
POLL_INTERVAL_S = 0.5
_WRITE_PROBE = "gtm.internal/write-probe"
_OUTAGE_S = 2.0
"""A longer gap between two reads is an outage. A shorter outage cannot make the Lease expire."""
_PROBE_AFTER_S = LEASE_DURATION_S / 2
_TIMEOUT_S = 10.0
_FAILURES = (KubernetesApiError, *UNREACHABLE)


class LeaseSpec(msgspec.Struct, frozen=True, rename="camel"):
    holder_identity: str | None = None
    renew_time: str | None = None


class KubeLease(KubernetesObject, frozen=True, rename="camel"):
    """coordination.k8s.io/v1 Lease."""

    spec: LeaseSpec = LeaseSpec()


class _KubeLeaseExpiryTracker:
    """Measures how long the Lease has gone unrenewed while its holder could have renewed it."""

    def __init__(self, now: float) -> None:
        self.holder: str | None = None
        self._spec: LeaseSpec | None = None
        self._read_at = now
        self._unrenewed_s = self._grace_s = 0.0
        self._failed = self._was_slow = self._probed = self._write_failed = False

    def record_read(self, spec: LeaseSpec | None, now: float) -> bool:
        """Record a successful read and return whether the Lease has expired."""
        gap_s = now - self._read_at
        failed = self._failed
        self._read_at = now
        self._failed = False
        if spec != self._spec:
            # The holder of a deleted Lease gets the usual time to create it again.
            self._spec = spec
            if spec:
                self.holder = spec.holder_identity
            self._unrenewed_s = self._grace_s = 0.0
            self._was_slow = self._probed = self._write_failed = False
        elif gap_s <= _OUTAGE_S:
            self._unrenewed_s += gap_s
        elif failed or not self._was_slow:
            self._unrenewed_s = 0.0
            self._was_slow = not failed
            self._probed = False
        else:  # a server that is always slow must not keep a dead holder forever
            self._unrenewed_s += RENEW_INTERVAL_S
        return self._unrenewed_s > LEASE_DURATION_S + self._grace_s

    def record_failure(self, api_server_retry_after_s: float | None) -> None:
        """Record a failed request. The holder may be waiting out the same `Retry-After`."""
        self._failed = True
        self._grace_s = max(self._grace_s, api_server_retry_after_s or 0.0)

    @property
    def needs_probe(self) -> bool:
        """Whether to test a write. A server can serve reads and reject the holder's renewals."""
        return not self._probed and self._unrenewed_s > _PROBE_AFTER_S

    @contextmanager
    def recording_write(self) -> Iterator[None]:
        """Record the outcome of a write. After a failure, the holder's time starts when writes work again."""
        failed_before = self._write_failed
        self._write_failed = True  # stays set if the write raises
        self._probed = False
        yield
        self._write_failed = False
        self._probed = True
        if failed_before:
            self._unrenewed_s = 0.0


class LeaseElection:
    """One agent's part in the election. `pod_name` is the pod to label, or empty if there is none."""

    def __init__(
        self,
        api: KubernetesApi,
        lease_key: ServiceKey,
        holder_identity: str,
        pod_name: str,
        registry: CollectorRegistry,
    ) -> None:
        self._api = api
        self._leases_path = f"/apis/coordination.k8s.io/v1/namespaces/{lease_key.namespace}/leases"
        self._lease_key = lease_key
        self._identity = holder_identity
        self._pod_path = f"/api/v1/namespaces/{lease_key.namespace}/pods/{pod_name}" if pod_name else ""
        self._resource_version = ""
        self._labelled = False
        self._last_error = ""
        self._is_leader = Gauge(
            "gtm_agent_speaks", "1 on the active agent of a cluster with replicas", registry=registry
        )

    async def wait(self) -> None:
        """Stand by, and return once this agent holds the Lease."""
        loop = asyncio.get_running_loop()
        backoff = Backoff(POLL_INTERVAL_S, 2 * POLL_INTERVAL_S)
        expiry_tracker = _KubeLeaseExpiryTracker(loop.time())
        # A restarted container inherits the label of its pod.
        unlabelling = asyncio.create_task(self._set_pod_label(None))
        _log.info("standing_by", lease=str(self._lease_key), identity=self._identity)
        try:
            while True:
                try:
                    if await self._try_acquire(expiry_tracker):
                        break
                except _FAILURES as error:
                    self._log_error(error)
                    expiry_tracker.record_failure(retry_after(error))
                    await backoff.wait(retry_after(error))
                else:
                    self._last_error = ""
                    backoff.reset()
                    await asyncio.sleep(POLL_INTERVAL_S)
        finally:
            await cancel_and_wait(unlabelling)
        self._is_leader.set(1)
        _log.info("speaking", lease=str(self._lease_key), identity=self._identity)
        with suppress(TimeoutError):  # the renewal task keeps trying
            async with asyncio.timeout(RENEW_INTERVAL_S):
                await self._set_pod_label("true")

    async def keep_renewing(self) -> None:
        """Renew the Lease until cancelled, then release it. Raises TakenOver if another agent holds it."""
        self._is_leader.set(1)
        labelling = asyncio.create_task(self._set_pod_label("true"))
        try:
            while True:
                await asyncio.sleep(RENEW_INTERVAL_S)
                await self._renew_until_done()
        except asyncio.CancelledError:
            with suppress(*_FAILURES):
                async with asyncio.timeout(1.0):
                    await self._write("")
            raise
        finally:
            self._is_leader.set(0)
            await cancel_and_wait(labelling)

    async def _try_acquire(self, expiry_tracker: _KubeLeaseExpiryTracker) -> bool:
        async with asyncio.timeout(_TIMEOUT_S):
            lease = await self._read()
            expired = expiry_tracker.record_read(
                lease.spec if lease else None, asyncio.get_running_loop().time()
            )
            if expiry_tracker.holder in {None, "", self._identity}:
                return await self._acquire(lease)
            if lease and expiry_tracker.needs_probe:
                with expiry_tracker.recording_write():
                    await self._probe_write()
            elif expired:
                with expiry_tracker.recording_write():
                    return await self._acquire(lease)
        return False

    async def _renew_until_done(self) -> None:
        backoff = Backoff(POLL_INTERVAL_S, 2 * POLL_INTERVAL_S)
        throttled = False
        while True:
            try:
                await self._renew_hedged()
                self._last_error = ""
                return
            except _FAILURES as error:
                self._log_error(error)
                wait_s = retry_after(error)
                # One throttled request must not cost the Lease: a standby may not have seen the throttling.
                await backoff.wait(wait_s if throttled or not wait_s else min(wait_s, _OUTAGE_S))
                throttled = bool(wait_s)

    async def _renew_hedged(self) -> None:
        """Start another attempt whenever a renewal is due, since an attempt can hang on a dead connection."""
        attempts: list[asyncio.Task[None]] = []
        try:
            async with asyncio.timeout(_TIMEOUT_S):
                while True:
                    attempts.append(asyncio.create_task(self._renew()))
                    done, _ = await asyncio.wait(
                        attempts, timeout=RENEW_INTERVAL_S, return_when=asyncio.FIRST_COMPLETED
                    )
                    if done:
                        return done.pop().result()
        finally:
            await cancel_and_wait(*attempts)

    async def _renew(self) -> None:
        if not await self._write(self._identity):
            lease = await self._read()
            if lease and lease.spec.holder_identity != self._identity:
                raise TakenOver(f"lease {self._lease_key}: held by {lease.spec.holder_identity}")
            await self._acquire(lease)  # creates the Lease again if it was deleted

    async def _probe_write(self) -> None:
        """Make a real write that leaves the Lease with its holder."""
        patch = {"metadata": {"annotations": {_WRITE_PROBE: datetime.now(UTC).isoformat()}}}
        await self._api.patch(f"{self._leases_path}/{self._lease_key.name}", KubeLease, patch)

    async def _read(self) -> KubeLease | None:
        try:
            return await self._api.get(f"{self._leases_path}/{self._lease_key.name}", KubeLease)
        except KubernetesApiError as error:
            if error.code == NOT_FOUND:
                return None
            raise

    async def _acquire(self, lease: KubeLease | None) -> bool:
        if lease is not None:
            self._resource_version = lease.metadata.resource_version
            return await self._write(self._identity)
        manifest = {"metadata": {"name": self._lease_key.name}, "spec": self._spec(self._identity)}
        try:
            created = await self._api.create(self._leases_path, KubeLease, manifest)
        except KubernetesApiError as error:
            if error.code == CONFLICT:
                return False
            raise
        self._resource_version = created.metadata.resource_version
        return True

    async def _write(self, holder_identity: str) -> bool:
        """Return False if the Lease was changed or deleted since the last read or write."""
        patch = {"metadata": {"resourceVersion": self._resource_version}, "spec": self._spec(holder_identity)}
        try:
            patched = await self._api.patch(f"{self._leases_path}/{self._lease_key.name}", KubeLease, patch)
        except KubernetesApiError as error:
            if error.code in {CONFLICT, NOT_FOUND}:
                return False
            raise
        self._resource_version = patched.metadata.resource_version
        return True

    def _spec(self, holder_identity: str) -> dict[str, object]:
        now = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%S.%fZ")
        return {"holderIdentity": holder_identity, "leaseDurationSeconds": LEASE_DURATION_S, "renewTime": now}

    async def _set_pod_label(self, label_value: str | None) -> None:
        """Set or remove the pod's label, and retry until that succeeds."""
        if not self._pod_path or (label_value and self._labelled):
            return
        backoff = Backoff(POLL_INTERVAL_S, 5.0)
        while True:
            try:
                await self._api.patch(
                    self._pod_path, KubernetesObject, {"metadata": {"labels": {LEADER_LABEL: label_value}}}
                )
                self._labelled = label_value is not None
                return
            except _FAILURES as error:
                if not backoff.failures:
                    _log.error(
                        "pod_not_labelled", pod=self._pod_path, reason=str(error) or type(error).__name__
                    )
                await backoff.wait(retry_after(error))

    def _log_error(self, error: Exception) -> None:
        """Log each reason once."""
        reason = str(error) or type(error).__name__
        if reason != self._last_error:
            self._last_error = reason
            _log.error("lease_unusable", lease=str(self._lease_key), reason=reason)
