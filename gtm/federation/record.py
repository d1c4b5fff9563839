# SPDX-License-Identifier: Apache-2.0
"""The format of `trust/<trust domain>` records: a SPIFFE bundle plus its source and fetch time.

Managers add this metadata as an extra JSON member, `gtm`, which bundle parsers ignore. A record without that
member is the control plane's own bundle.
"""

import json
from dataclasses import dataclass
from functools import lru_cache

from gtm.federation.bundle import parse_bundle
from gtm.identity.trust_bundle import Bundle, render_bundle
from gtm.model.ids import BundleUrlOrOrigin, PlanTime

_MEMBER = "gtm"
SOURCE_MANUAL = "document"
"""The `source` of a bundle that was copied from a Federation's `spec.bundle`."""


@dataclass(frozen=True, slots=True, kw_only=True)
class StoredBundle:
    """A federated bundle as stored in etcd.

    `source` is the URL it was fetched from, or `SOURCE_MANUAL`. `fetched_at` is the plan time at which the
    source last confirmed it. `spec_bundle_digest` is the digest of `spec.bundle` at that time.
    """

    bundle: Bundle
    source: BundleUrlOrOrigin
    fetched_at: PlanTime
    spec_bundle_digest: str = ""


def render_stored_bundle(stored: StoredBundle) -> str:
    document = json.loads(render_bundle(stored.bundle))
    document[_MEMBER] = {
        "source": stored.source,
        "fetched_at": stored.fetched_at,
        "seed": stored.spec_bundle_digest,
    }
    return json.dumps(document, indent=1) + "\n"


@lru_cache(maxsize=1 << 10)
def strip_fetch_metadata(stored_bundle_json: str) -> str:
    """Return the record without its fetch metadata, so that the text changes only when the bundle does."""
    try:
        document = json.loads(stored_bundle_json)
    except ValueError, RecursionError:
        return stored_bundle_json
    if not isinstance(document, dict) or not isinstance(document.get(_MEMBER), dict):
        return stored_bundle_json
    return json.dumps(document | {_MEMBER: {}}, sort_keys=True)


@lru_cache(maxsize=1 << 10)
def parse_stored_bundle(stored_bundle_json: str, trust_domain: str) -> StoredBundle | None:
    """Parse a record, or return None for the control plane's own bundle. Raises WireError."""
    bundle = parse_bundle(stored_bundle_json, trust_domain)
    metadata = json.loads(stored_bundle_json).get(_MEMBER)
    if not isinstance(metadata, dict):
        return None
    fetched_at = metadata.get("fetched_at")
    return StoredBundle(
        bundle=bundle,
        source=str(metadata.get("source", "")),
        fetched_at=float(fetched_at) if isinstance(fetched_at, int | float) else 0.0,
        spec_bundle_digest=str(metadata.get("seed", "")),
    )
