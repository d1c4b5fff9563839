# SPDX-License-Identifier: Apache-2.0
"""Selects the bundles that the bundle endpoint serves: those of local trust domains, never federated ones.

A bundle's sequence number is derived from the etcd epoch and revision of its last write. It is the same on
every manager, survives restarts, and increases with every change, even if etcd is replaced.
"""

from dataclasses import replace
from functools import lru_cache

from gtm.federation.bundle import parse_bundle
from gtm.federation.record import parse_stored_bundle
from gtm.identity.trust_bundle import Bundle
from gtm.model.errors import WireError
from gtm.model.world import World
from gtm.store import keys

_EPOCH_BITS = 40


def served_bundles(world: World, control_trust_domain: str) -> dict[str, Bundle]:
    """Return the control plane's bundle and each cluster's published bundle, keyed by trust domain."""
    records: dict[str, tuple[str, str]] = {}
    for name, cluster in world.clusters().items():
        if name in world.bundles and cluster.spec.trust_domain:
            records.setdefault(cluster.spec.trust_domain, (keys.bundle(name), world.bundles[name]))
    if control_trust_domain in world.trust:
        records[control_trust_domain] = (keys.trust(control_trust_domain), world.trust[control_trust_domain])
    bundles = {}
    for domain, (key, text) in sorted(records.items()):
        try:
            if key.startswith("trust/") and parse_stored_bundle(text, domain) is not None:
                continue
            revision: int = world.revisions.get(key, 0) or world.held.get(key, 0)
            sequence = (world.position.epoch << _EPOCH_BITS) + revision
            bundles[domain] = replace(_parse(text, domain), sequence=sequence)
        except WireError:
            continue  # already reported as a gateway configuration finding
    return bundles


_parse = lru_cache(maxsize=1 << 12)(parse_bundle)
