# SPDX-License-Identifier: Apache-2.0
"""A rule against `*` is reported, because it does not stop callers without a certificate."""

import pytest

from gtm.policy.closed_access.table import find_closed_access
from gtm.policy.load import load_documents
from gtm.policy.translate.document_set import build_document_set
from tests.support.gateway_world import service_document
from tests.support.tcp_identity import policy


@pytest.mark.parametrize("protocol", ["HTTP", "TCP"])
@pytest.mark.parametrize(
    ("action", "source", "is_reported"),
    [
        ("DENY", {"principals": ["*"]}, True),
        ("DENY", {"trustDomains": ["*"]}, True),
        ("ALLOW", {"notPrincipals": ["*"]}, True),
        ("DENY", {"notPrincipals": ["*"]}, False),
        ("ALLOW", {"principals": ["*"]}, False),
        ("DENY", {"trustDomains": ["eu.test", "us.test"]}, False),
    ],
)
def test_only_a_rule_against_any_identity_is_reported(protocol, action, source, is_reported):
    documents, _ = load_documents(policy(source, action=action))
    service = service_document("shop/db", [], protocol=protocol, port=5432, request=None)
    found = find_closed_access(build_document_set([service, *documents]))
    assert ("any-identity" in [closed.cause for closed in found]) is is_reported
