# SPDX-License-Identifier: Apache-2.0
"""A ReferenceGrant applies only to the API groups that it names."""

import pytest

from gtm.model.document.gateway_api.http_route import GATEWAY_GROUP
from gtm.model.document.gateway_api.reference_grant import ReferenceGrant
from gtm.store import codec, keys


@pytest.mark.parametrize(
    ("from_group", "target", "is_granted"),
    [
        (GATEWAY_GROUP, {"kind": "Service", "group": ""}, True),
        (GATEWAY_GROUP, {"kind": "Service", "group": "core"}, True),
        (GATEWAY_GROUP, {"kind": "ServiceImport", "group": "multicluster.x-k8s.io"}, True),
        (GATEWAY_GROUP, {"kind": "ServiceImport"}, True),
        (GATEWAY_GROUP, {"kind": "GlobalService", "group": "gtm.internal"}, True),
        (GATEWAY_GROUP, {"kind": "Service", "group": "serving.knative.dev"}, False),
        (GATEWAY_GROUP, {"kind": "Service", "group": "multicluster.x-k8s.io"}, False),
        (GATEWAY_GROUP, {"kind": "ServiceImport", "group": ""}, False),
        (GATEWAY_GROUP, {"kind": "Secret", "group": ""}, False),
        ("policy.linkerd.io", {"kind": "Service"}, False),
        ("", {"kind": "Service"}, False),
    ],
)
def test_both_groups_must_match(from_group, target, is_granted):
    spec = {"from": [{"group": from_group, "kind": "HTTPRoute", "namespace": "front"}], "to": [target]}
    grant = ReferenceGrant.model_validate({"metadata": {"name": "front", "namespace": "shop"}, "spec": spec})
    stored = codec.decode(keys.document(grant.key), codec.encode(grant))
    assert bool(list(stored.grants)) == is_granted
