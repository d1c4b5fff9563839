# SPDX-License-Identifier: Apache-2.0
"""Assignments with Federation resources. tests/integration/gateways/test_partners.py runs them."""

import json
from dataclasses import replace

from gtm.federation.record import StoredBundle, render_stored_bundle
from gtm.identity.trust_bundle import Bundle
from gtm.model.document import Federation
from gtm.model.persistent_map import Map
from gtm.policy.analysis.federation import check_federations
from gtm.xds.resource import CLUSTER, LISTENER, ROUTE, SECRET
from gtm.xds.snapshot import build_snapshot, check_snapshot
from gtm.xds.translator.shared_resources import read_catalog
from tests.support.gateway_world import Fleet, policy_document, service_document
from tests.support.pki import CONTROL

THEIRS = "partner.example"
CALLER = f"spiffe://{THEIRS}/gtm/gateway/lab"


def partner(**spec: object) -> Federation:
    """Lets a caller in, and ours out from eu."""
    outbound = {
        "gateways": ["gw.partner.example:15443"],
        "spiffeId": CALLER,
        "clusters": ["eu"],
        "services": [{"namespace": "lab", "name": "api"}],
    }
    inbound = [{"callers": [CALLER], "services": ["shop/web"]}]
    given = {
        "trustDomain": THEIRS,
        "bundle": json.dumps({"keys": []}),
        "inbound": inbound,
        "outbound": outbound,
    }
    return Federation.model_validate({"metadata": {"name": "partner"}, "spec": {**given, **spec}})


def federated(fleet: Fleet, bundles: dict[str, Bundle], *documents: Federation) -> Fleet:
    """The fleet with a partner's bundle."""
    theirs = replace(bundles[CONTROL], trust_domain=THEIRS)
    return replace(fleet, policies=documents, partners={THEIRS: theirs})


def test_each_cluster_is_given_what_the_document_says_and_no_more(
    fleet: Fleet, bundles: dict[str, Bundle]
) -> None:
    fleet = federated(fleet, bundles, partner())
    eu, us = (build_snapshot(fleet.world(), fleet.plan(), name) for name in ("eu", "us"))
    assert check_snapshot(eu) == check_snapshot(us) == []
    assert ("partner|partner" in eu.of(CLUSTER), "partner|partner" in us.of(CLUSTER)) == (True, False)
    assert b"api.lab.partner.global" in eu.of(ROUTE)["egress"].body
    assert b"api.lab.partner.global" not in us.of(ROUTE)["egress"].body
    assert f"{THEIRS}.federated.gtm.internal".encode() in us.of(LISTENER)["ingress"].body
    own = eu.of(SECRET)["trust:ingress"].body
    assert THEIRS.encode() not in own, "a partner is never believed where the own fleet arrives"


def test_a_partner_is_not_trusted_without_a_federation_resource_or_with_an_empty_bundle(
    fleet: Fleet, bundles: dict[str, Bundle]
) -> None:
    without = federated(fleet, bundles)
    found = build_snapshot(without.world(), without.plan(), "eu")
    assert not [name for name in found.of(SECRET) if "partner" in name]
    assert THEIRS.encode() not in found.of(SECRET)["trust:ingress"].body
    revoked = replace(federated(fleet, bundles, partner()), partners={THEIRS: Bundle(THEIRS, ())})
    found = build_snapshot(revoked.world(), revoked.plan(), "eu")
    assert not [name for name in (*found.of(SECRET), *found.of(CLUSTER)) if "partner" in name]
    assert check_snapshot(found) == []


def test_a_host_that_we_have_stays_ours(fleet: Fleet, bundles: dict[str, Bundle]) -> None:
    taken = service_document("shop/web", ["api.lab.partner.global"])
    fleet = replace(federated(fleet, bundles, partner()), services=(taken,))
    assert check_snapshot(build_snapshot(fleet.world(), fleet.plan(), "eu")) == []


def test_confirming_a_bundle_changes_no_assignment(fleet: Fleet, bundles: dict[str, Bundle]) -> None:
    fleet = federated(fleet, bundles, partner())
    world = fleet.world()
    before = read_catalog(world)
    again = StoredBundle(bundle=fleet.partners[THEIRS], source="https://partner/", fetched_at=999.0)
    later = world.evolve(trust=world.trust.set(THEIRS, render_stored_bundle(again)))
    assert read_catalog(later, before) is before
    assert read_catalog(world.evolve(trust=Map()), before) is not before


def test_an_allowed_namespace_exposes_no_service_entry(fleet: Fleet, bundles: dict[str, Bundle]) -> None:
    entry = policy_document(
        "apiVersion: networking.istio.io/v1\nkind: ServiceEntry\nmetadata: {namespace: shop, name: pay}\n"
        "spec: {hosts: [pay.example.com], resolution: DNS, ports: [{number: 80, name: http, protocol: HTTP}]}"
    )
    fleet = federated(fleet, bundles, partner(inbound=[{"callers": [CALLER], "namespaces": ["shop"]}]), entry)
    routes = build_snapshot(fleet.world(), fleet.plan(), "eu").of(ROUTE)
    assert b"pay.example.com" in routes["egress"].body
    assert b"pay.example.com" not in routes["ingress"].body


def test_different_settings_under_one_host_are_reported() -> None:
    other = partner().model_dump(by_alias=True, mode="json")
    other["metadata"]["name"] = "second"
    other["spec"]["outbound"]["partner"] = "partner"
    for timeouts, count in ((None, 0), ({"request": "1s"}, 1)):
        other["spec"]["outbound"]["services"][0]["timeouts"] = timeouts
        findings = check_federations([partner(), Federation.model_validate(other)], {}, [])
        assert sum("other settings for api.lab.partner.global" in each.message for each in findings) == count
