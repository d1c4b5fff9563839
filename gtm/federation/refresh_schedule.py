# SPDX-License-Identifier: Apache-2.0
"""Decides when to refresh a federated bundle and whether to store the result. Reads no clock.

A bundle with a lower sequence number is ignored, and bundles are never merged. A publisher's revocations
always take effect, even if they remove every key.
"""

import hashlib
from dataclasses import dataclass
from datetime import datetime

from gtm.federation.bundle import BundleUpdate, classify_bundle_update, parse_bundle
from gtm.federation.record import SOURCE_MANUAL, StoredBundle
from gtm.identity.svid import certificate_trust_domains, load_certificate
from gtm.identity.trust_bundle import MIN_REFRESH_S, Bundle, bundle_from_pem
from gtm.model.document.federation import is_pem
from gtm.model.errors import WireError
from gtm.runtime.retry import Backoff

FIRST_RETRY_S = 15.0
LIFETIME_DIVISOR = 10
JITTER = 0.1
MAX_RETRY_AFTER_S = 300.0
"""`Retry-After` delays a fetch by at most this long or one refresh interval, whichever is longer."""


@dataclass(frozen=True, slots=True, kw_only=True)
class BundleRefreshResult:
    """The bundle to store and an alert for the operator (empty if there is none)."""

    bundle_to_store: StoredBundle
    alert: str = ""


def interval_s(bundle: Bundle, now: datetime) -> float:
    """Return the refresh interval after a successful fetch, between one minute and one hour.

    It is the refresh hint, capped at a tenth of the remaining lifetime of the last CA certificate to expire.
    """
    expiries = [load_certificate(der).not_valid_after_utc for der in bundle.x509_authorities]
    limit_s = (max(expiries) - now).total_seconds() / LIFETIME_DIVISOR if expiries else MIN_REFRESH_S
    return min(float(bundle.refresh_s), max(limit_s, MIN_REFRESH_S))


def wait_s(
    refresh_interval_s: float, failure_count: int, random_fraction: float, retry_after_s: float | None = None
) -> float:
    """Return the delay before the next fetch, after `failure_count` failures in a row.

    `random_fraction` in [0, 1) varies the delay by a tenth either way. `retry_after_s` is the endpoint's
    `Retry-After`.
    """
    wait = (
        Backoff(FIRST_RETRY_S, refresh_interval_s, jitter_fraction=0).delay_s(failure_count - 1)
        if failure_count
        else refresh_interval_s
    )
    requested = min(retry_after_s or 0.0, max(refresh_interval_s, MAX_RETRY_AFTER_S))
    return max(wait * (1 + JITTER * (2 * random_fraction - 1)), requested)


def seed_digest(spec_bundle: str | None) -> str:
    """Return the digest that is used to detect a change to `spec.bundle`."""
    return hashlib.sha256(spec_bundle.encode()).hexdigest()[:16] if spec_bundle else ""


def must_seed(stored: StoredBundle | None, spec_bundle: str | None) -> bool:
    """Return whether to store `spec.bundle`, because no bundle is stored or the field has changed.

    An unchanged `spec.bundle` never overwrites a fetched bundle, which authenticates the next fetch.
    """
    return spec_bundle is not None and (
        stored is None or stored.spec_bundle_digest != seed_digest(spec_bundle)
    )


def parse_spec_bundle(spec_bundle: str, trust_domain: str) -> Bundle:
    """Parse `spec.bundle`, which is a SPIFFE bundle or PEM. Raises WireError."""
    if is_pem(spec_bundle):
        return bundle_from_pem(spec_bundle.encode(), trust_domain)
    return parse_bundle(spec_bundle, trust_domain)


def manual_bundle_record(bundle: Bundle, spec_bundle: str, plan_time: float) -> StoredBundle:
    """Build the record for a bundle supplied in `spec.bundle`."""
    return StoredBundle(
        bundle=bundle, source=SOURCE_MANUAL, fetched_at=plan_time, spec_bundle_digest=seed_digest(spec_bundle)
    )


def apply_fetched_bundle(
    stored: StoredBundle | None, fetched: Bundle, source_url: str, plan_time: float
) -> BundleRefreshResult:
    """Decide what to store after a successful fetch from `source_url` at `plan_time`.

    Raises WireError if a CA certificate names another trust domain, which suggests the wrong endpoint.
    """
    for der in fetched.x509_authorities:
        for domain in certificate_trust_domains(load_certificate(der)) - {fetched.trust_domain}:
            raise WireError(f"the bundle has a CA certificate for {domain}, expected {fetched.trust_domain}")
    update = classify_bundle_update(stored.bundle if stored else None, fetched)
    if stored is not None and update is BundleUpdate.IGNORE_OLDER:
        # Keep `fetched_at`, because this fetch did not confirm the stored bundle.
        alert = (
            f"sequence {fetched.sequence} is older than {stored.bundle.sequence}, which is kept; "
            "if the publisher reset its sequence, put the new bundle in `spec.bundle`"
        )
        return BundleRefreshResult(bundle_to_store=stored, alert=alert)
    seed = stored.spec_bundle_digest if stored else ""
    record = StoredBundle(bundle=fetched, source=source_url, fetched_at=plan_time, spec_bundle_digest=seed)
    if update is BundleUpdate.REPLACE_AND_ALARM:
        return BundleRefreshResult(
            bundle_to_store=record, alert=f"the bundle changed but still has sequence {fetched.sequence}"
        )
    return BundleRefreshResult(bundle_to_store=record)
