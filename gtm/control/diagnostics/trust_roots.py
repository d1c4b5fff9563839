# SPDX-License-Identifier: Apache-2.0
"""The rules of `gtm doctor` about the clusters' root CAs. Pure."""

from collections import defaultdict
from collections.abc import Iterator
from contextlib import suppress
from datetime import timedelta

from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from gtm.federation.bundle import parse_bundle
from gtm.identity.envoy_support import is_root, missing_root
from gtm.identity.svid import load_certificate
from gtm.model.errors import WireError
from gtm.model.expiry import RootOutlook
from gtm.model.ids import ClusterName
from gtm.model.problem import Problem
from gtm.model.syntax.humanize import join_names
from gtm.model.world import World

_SHORT_LIFETIME = timedelta(days=30)
"""Roots with a shorter lifetime are replaced automatically, as by SPIRE."""
_MAX_UNUSED_TIME = timedelta(days=7)
"""SPIRE stops signing with a root for the last sixth of its lifetime, but for at most this long."""


def root_outlook(world: World, now_s: float) -> RootOutlook | None:
    """Return None unless two clusters have published roots."""
    ends = {name: max(map(_signs_until_s, cas)) for name, cas in _published_cas(world).items()}
    if len(ends) < 2:
        return None
    first = min(ends, key=ends.__getitem__)
    return RootOutlook(cluster=first, survives_s=max(0.0, round(ends[first] - now_s)))


def root_problems(world: World) -> Iterator[Problem]:
    """Yield the roots' problems. The texts hold no times, so that an accepted risk stays accepted."""
    published = _published_cas(world)
    if len(published) < 2:
        return
    clusters_by_key: dict[bytes, dict[str, None]] = defaultdict(dict)
    short_lived = []
    for name, cas in published.items():
        for ca in cas:
            key = ca.public_key().public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
            clusters_by_key[key][name] = None
        heartbeat = world.heartbeats.get(name)
        is_reported = heartbeat and heartbeat.unusable_identity
        if not (is_reported or any(map(is_root, cas))) and (missing := missing_root(cas[0], (), cas)):
            yield Problem(f"calls to and from {name} fail: its trust bundle {missing.message}", missing.fix)
        if max(map(_lifetime, cas)) < _SHORT_LIFETIME:
            short_lived.append(name)
    for names in sorted({tuple(names) for names in clusters_by_key.values() if len(names) > 1}):
        message = (
            f"{join_names(names)} share a root CA, so each one's CA can issue the others' identities, "
            "even after its cluster is deleted"
        )
        yield Problem(message, "give each cluster its own root (docs/operations/certificates.md#rotate-a-ca)")
    if short_lived:
        message = (
            f"the roots of {join_names(short_lived)} last under {_SHORT_LIFETIME.days} days: an etcd outage "
            "that spans a rotation stops calls between healthy clusters"
        )
        yield Problem(
            message, "give each cluster's CA a long-lived upstream root, such as SPIRE's UpstreamAuthority"
        )


def _published_cas(world: World) -> dict[ClusterName, list[x509.Certificate]]:
    published = {}
    for name, cluster in sorted(world.clusters().items()):
        if name in world.bundles and cluster.spec.trust_domain:
            with suppress(WireError):  # The gateways' configuration reports an unreadable bundle.
                bundle = parse_bundle(world.bundles[name], cluster.spec.trust_domain)
                published[name] = list(map(load_certificate, bundle.x509_authorities))
    return {name: cas for name, cas in published.items() if cas}


def _lifetime(ca: x509.Certificate) -> timedelta:
    return ca.not_valid_after_utc - ca.not_valid_before_utc


def _signs_until_s(ca: x509.Certificate) -> float:
    return (ca.not_valid_after_utc - min(_lifetime(ca) / 6, _MAX_UNUSED_TIME)).timestamp()
