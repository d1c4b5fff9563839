# SPDX-License-Identifier: Apache-2.0
"""Polls an SVID's files for changes and exports its expiry as metrics. renewal.py renews SVIDs."""

import asyncio
import time
from collections.abc import Callable

import structlog
from prometheus_client import CollectorRegistry, Gauge

from gtm.identity.sources.expiry import chain_dates
from gtm.identity.sources.svid_files import Identity, IdentityFiles
from gtm.model.errors import ConfigError
from gtm.runtime.waiting import until_tick_s

log = structlog.get_logger()

POLL_S = 1.0


class IdentityMetrics:
    """Expiry metrics for all SVID directories of one process."""

    def __init__(self, registry: CollectorRegistry) -> None:
        self._expires = Gauge(
            "gtm_identity_expires_seconds",
            "Unix time at which the identity in use expires",
            ["folder"],
            registry=registry,
        )
        self._lifetime = Gauge(
            "gtm_identity_lifetime_seconds",
            "Total validity period of the identity in use, in seconds",
            ["folder"],
            registry=registry,
        )
        self._root_expires = Gauge(
            "gtm_identity_root_expires_seconds",
            "Unix time at which the root that signed the identity in use expires",
            ["folder"],
            registry=registry,
        )
        self._failures = Gauge(
            "gtm_identity_read_failures",
            "Invalid updates to the identity's files since the process started",
            ["folder"],
            registry=registry,
        )

    def record(self, files: IdentityFiles, identity: Identity) -> None:
        self._expires.labels(str(files.directory)).set(identity.not_after.timestamp())
        lifetime = identity.not_after - identity.not_before
        self._lifetime.labels(str(files.directory)).set(lifetime.total_seconds())
        for root in chain_dates("", identity.chain_pem, identity.bundle_pem)[1:]:
            self._root_expires.labels(str(files.directory)).set(root.until_s)
        self._failures.labels(str(files.directory)).set(files.failures)


async def watch_identity(
    files: IdentityFiles,
    on_change: Callable[[Identity], None],
    *,
    metrics: IdentityMetrics | None = None,
    poll_s: float = POLL_S,
) -> None:
    """Call `on_change` within about `poll_s` seconds of each valid SVID update, until cancelled.

    The initial SVID is not reported. An invalid update is logged and counted, and the last known good SVID
    stays in use. An error is logged once when an SVID's renewal is overdue, and once when it expires.
    """
    previous = _read(files)
    logged = ""
    while True:
        await asyncio.sleep(until_tick_s(poll_s))
        identity = _read(files)
        if identity is None:
            continue
        if metrics is not None:
            metrics.record(files, identity)
        if identity is not previous:
            previous = identity
            log.info("identity_changed", spiffe_id=str(identity.spiffe_id), expires=str(identity.not_after))
            on_change(identity)
        now_s = time.time()
        dates = chain_dates(str(identity.spiffe_id), identity.chain_pem)[0]
        if dates.needs_attention(now_s) and (reason := dates.message(now_s)) != logged:
            logged = reason
            event = "identity_expires_soon" if dates.is_valid(now_s) else "identity_not_valid"
            log.error(event, folder=str(files.directory), expires=str(identity.not_after), reason=reason)


def _read(files: IdentityFiles) -> Identity | None:
    try:
        return files.current()
    except ConfigError:
        return None
