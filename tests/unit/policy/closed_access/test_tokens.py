# SPDX-License-Identifier: Apache-2.0
"""Only an author's `forwardOriginalToken: false` removes a token, and closed access to tokens is reported."""

import json

import pytest

from gtm.model.document import RequestAuthentication
from gtm.model.document.istio.security import REMOVED_TOKENS
from gtm.model.sync_record import SOURCE
from gtm.policy.closed_access.table import find_closed_access
from gtm.policy.translate.document_set import build_document_set
from gtm.store.codec import decode, encode
from tests.support.gateway_world import policy_document, service_document

KEY = "config/requestauthentication/shop/web"
GATEWAY = {"matchLabels": {"istio": "ingressgateway"}}


def resource(kind, spec, name="web", annotations=None):
    metadata = {"namespace": "shop", "name": name, "annotations": annotations or {}}
    return policy_document(
        json.dumps({"apiVersion": "security.istio.io/v1", "kind": kind, "metadata": metadata, "spec": spec})
    )


def rules(**forwards_by_issuer):
    return [
        {"issuer": issuer, "jwksUri": "https://keys.test", "forwardOriginalToken": forwards}
        for issuer, forwards in forwards_by_issuer.items()
    ]


def tokens(annotations=None, **forwards_by_issuer):
    return resource("RequestAuthentication", {"jwtRules": rules(**forwards_by_issuer)}, "web", annotations)


def forwarded(authentication: RequestAuthentication) -> list[bool]:
    return [rule.forward_original_token for rule in authentication.spec.jwt_rules]


def closed(*resources):
    found = find_closed_access(build_document_set([service_document("shop/web", ["web.test"]), *resources]))
    return [(each.cause, each.field_path, list(map(str, each.services))) for each in found]


def test_an_explicit_false_survives_storage_and_export():
    applied = tokens(a=None, b=False, c=True)
    assert forwarded(applied) == [True, False, True]
    assert decode(KEY, encode(applied)) == applied == policy_document(applied.model_dump_json())


def test_a_stored_false_without_the_annotation_was_an_unset_field():
    stored = encode(tokens(a=None)).replace(b'Token":true', b'Token":false')
    assert b'"forwardOriginalToken":false' in stored
    assert decode(KEY, stored) == tokens(a=None)


def test_a_sync_controllers_default_does_not_remove_the_token():
    synced = tokens({SOURCE: "eu"}, a=None, b=False)
    copy = synced.model_dump_json().replace('Token":true', 'Token":false')
    assert forwarded(synced) == forwarded(policy_document(copy)) == [True, False]


def test_an_edit_of_an_exported_resource_takes_effect():
    exported = tokens(a=True).model_dump_json().replace('Token":true', 'Token":false')
    assert forwarded(policy_document(exported)) == [False]
    assert tokens({REMOVED_TOKENS: "a"}, a=True) == tokens(a=None)


def test_only_an_explicit_false_for_a_service_is_reported():
    assert closed(tokens(a=None, b=False)) == [("removed-token", "spec.jwtRules[1].forwardOriginalToken", [])]
    assert closed(tokens(a=None, b=True)) == []
    assert closed(resource("RequestAuthentication", {"selector": GATEWAY, "jwtRules": rules(a=False)})) == []


@pytest.mark.parametrize(
    ("own_issuers", "principal", "is_closed"),
    [
        (["own"], "*", True),
        (["own"], "edge/*", True),
        (["own"], "own/*", False),
        (["own", "edge"], "*", False),
    ],
)
def test_a_policy_that_relies_on_the_gateways_issuer_is_reported(own_issuers, principal, is_closed):
    at_gateway = resource(
        "RequestAuthentication", {"selector": GATEWAY, "jwtRules": rules(edge=None)}, "edge"
    )
    policy = resource(
        "AuthorizationPolicy", {"rules": [{"from": [{"source": {"requestPrincipals": [principal]}}]}]}
    )
    found = closed(at_gateway, tokens(**dict.fromkeys(own_issuers)), policy)
    assert found == [("gateway-claims", "spec.rules", ["shop/web"])] * is_closed


@pytest.mark.parametrize(
    ("gateway_issuers", "action", "principal", "is_closed"),
    [
        ([], "ALLOW", "*", True),
        (["edge"], "ALLOW", "*", True),
        (["edge"], "ALLOW", "edge/*", False),
        (["edge", "own"], "ALLOW", "*", False),
        (["edge"], "DENY", "*", False),
    ],
)
def test_a_gateway_policy_that_relies_on_a_services_issuer_is_reported(
    gateway_issuers, action, principal, is_closed
):
    spec = {"selector": GATEWAY, "jwtRules": rules(**dict.fromkeys(gateway_issuers))}
    at_gateway = [resource("RequestAuthentication", spec, "edge")] if gateway_issuers else []
    rule = {"from": [{"source": {"requestPrincipals": [principal]}}]}
    policy = resource("AuthorizationPolicy", {"selector": GATEWAY, "action": action, "rules": [rule]})
    found = closed(*at_gateway, tokens(own=None), policy)
    assert found == [("service-claims", "spec.rules", ["shop/web"])] * is_closed
