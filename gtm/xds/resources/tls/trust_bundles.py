# SPDX-License-Identifier: Apache-2.0
"""Selects the trust bundle of each trust domain from those that clusters publish and managers fetch.

Federated bundles are kept separately and are used only while a Federation names their domain. An unreadable
bundle affects only its own domain. A revoked bundle, which has no keys, leaves its domain untrusted. Bundles
are never merged.
"""

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from functools import lru_cache

from gtm.federation.bundle import parse_bundle
from gtm.federation.record import parse_stored_bundle
from gtm.identity.trust_bundle import Bundle
from gtm.model.errors import WireError
from gtm.model.ids import ClusterName
from gtm.model.world import World
from gtm.xds.resources import names

_parse = lru_cache(maxsize=1 << 10)(parse_bundle)
_pem = lru_cache(maxsize=1 << 10)(Bundle.pem)


@dataclass(frozen=True, slots=True, kw_only=True)
class GatewayTrustBundles:
    """The PEM bundles of the fleet and its partners, and each cluster's trust domain."""

    fleet_pem_by_domain: Mapping[str, str] = field(default_factory=dict)
    partner_pem_by_domain: Mapping[str, str] = field(default_factory=dict)
    trust_domains: Mapping[ClusterName, str] = field(default_factory=dict)
    problem_messages: tuple[str, ...] = ()
    gateway_spiffe_ids: tuple[str, ...] = ()
    """The SPIFFE IDs of all clusters' gateways."""

    def gateway_spiffe_id(self, cluster: ClusterName) -> str:
        return names.gateway_id(self.trust_domains.get(cluster, ""), cluster)


def read_gateway_trust_bundles(world: World) -> GatewayTrustBundles:
    """Return the current trust bundles.

    A cluster's bundle applies to the trust domain in its Cluster resource, whatever the bundle claims. Among
    bundles for one domain, the highest sequence number wins, even if it is a revocation. Ties go to the
    managers' copy, then to the first cluster by name.
    """
    clusters = world.clusters()
    federated, findings = _federated_bundles(world)
    federated_domains = _federated_domains(world.trust)
    sources = [
        (domain, f"trust/{domain}", text)
        for domain, text in sorted(world.trust.items())
        if domain not in federated_domains
    ]
    sources += [
        (cluster_domain, f"clusters/{name}/bundle", text)
        for name, text in sorted(world.bundles.items())
        if name in clusters and (cluster_domain := clusters[name].spec.trust_domain)
    ]
    newest: dict[str, Bundle] = {}
    for domain, key, text in sources:
        try:
            bundle = _parse(text, domain)
        except WireError as error:
            findings.append(f"{key}: {error}")
            continue
        if domain not in newest or _sequence(bundle) > _sequence(newest[domain]):
            newest[domain] = bundle
    pem = {
        domain: _pem(bundle).decode() for domain, bundle in sorted(newest.items()) if not bundle.trusts_nobody
    }
    findings += [
        f"trust domain {domain}: its bundle has no keys, so its certificates are rejected"
        for domain in sorted(set(newest) - set(pem))
    ]
    domains = {
        name: cluster.spec.trust_domain
        for name, cluster in clusters.items()
        if cluster.spec.trust_domain is not None and cluster.spec.trust_domain in pem
    }
    gateways = tuple(names.gateway_id(domain, name) for name, domain in domains.items())
    return GatewayTrustBundles(
        fleet_pem_by_domain=pem,
        partner_pem_by_domain=federated,
        trust_domains=domains,
        problem_messages=tuple(findings),
        gateway_spiffe_ids=gateways,
    )


def _federated_domains(all_bundle_json_by_domain: Mapping[str, str]) -> frozenset[str]:
    """Return the trust domains whose stored bundle is federated. Unreadable ones are reported elsewhere."""
    domains = set()
    for domain, text in all_bundle_json_by_domain.items():
        with suppress(WireError):
            if parse_stored_bundle(text, domain) is not None:
                domains.add(domain)
    return frozenset(domains)


def _federated_bundles(world: World) -> tuple[dict[str, str], list[str]]:
    """Return the PEM bundles of federated trust domains, and a finding for each domain that has none."""
    bundles, findings = {}, []
    for federation in world.federations():
        domain = federation.spec.trust_domain
        try:
            stored = parse_stored_bundle(world.trust[domain], domain) if domain in world.trust else None
        except WireError:
            continue  # reported with the other unreadable bundles
        if stored is None:
            findings.append(
                f"{federation.key}: no bundle of {domain} is known yet, so its certificates are rejected"
            )
        elif stored.bundle.trusts_nobody:
            findings.append(
                f"{federation.key}: {domain} has revoked all its keys, so its certificates are rejected"
            )
        else:
            bundles[domain] = _pem(stored.bundle).decode()
    return bundles, findings


def _sequence(bundle: Bundle) -> int:
    return -1 if bundle.sequence is None else bundle.sequence
