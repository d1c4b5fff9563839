# SPDX-License-Identifier: Apache-2.0
"""Only a deny-all policy in a fleet with sidecars is reported."""

import pytest

from gtm.policy.closed_access.report import ACCEPT_ANNOTATION, unaccepted_closed_access
from gtm.policy.load import load_documents
from gtm.policy.translate.document_set import build_document_set
from tests.support.lockouts import ORDERS, identity, policy
from tests.support.pki import make_pki


def annotated(annotation):
    return policy().replace("name: db}", f"name: db, annotations: {{{annotation}}}}}")


@pytest.mark.parametrize(
    ("manifest", "has_mesh", "expected"),
    [
        (policy(), True, ["unlisted-ports"]),
        (policy(), False, []),
        (policy(ORDERS), True, []),
        (annotated("istio.io/dry-run: 'true'"), True, []),
        (annotated(f"{ACCEPT_ANNOTATION}: unlisted-ports"), True, []),
    ],
)
def test_a_deny_all_policy_is_reported(tmp_path, manifest, has_mesh, expected):
    mesh = identity(make_pki(tmp_path, ["eu"]) if has_mesh else None)
    resources = build_document_set(load_documents(f"{mesh}\n---\n{manifest}")[0])
    assert [closed.cause for closed in unaccepted_closed_access(resources)] == expected
