# SPDX-License-Identifier: Apache-2.0
"""A path that a resource serves is reported if it is another spelling of a closed path, until it is fixed."""

import json

import pytest

from gtm.policy.closed_access.table import find_closed_access
from gtm.policy.translate.document_set import build_document_set
from tests.support.gateway_world import policy_document, service_document


def resource(api_version, kind, spec):
    metadata = {"namespace": "shop", "name": "one"}
    return policy_document(
        json.dumps({"apiVersion": api_version, "kind": kind, "metadata": metadata, "spec": spec})
    )


def policy(action, *operations):
    rules = [{"to": [{"operation": operation} for operation in operations]}]
    return resource("security.istio.io/v1", "AuthorizationPolicy", {"action": action, "rules": rules})


def routes(*rules):
    return resource("networking.istio.io/v1", "VirtualService", {"hosts": ["web"], "http": list(rules)})


def forward(**uri):
    return {"match": [{"uri": uri}], "route": [{"destination": {"host": "web"}}]}


def error(**uri):
    return {"match": [{"uri": uri}], "directResponse": {"status": 404}}


def http_route(closed, served):
    rules = [
        {"matches": [{"path": {"type": "Exact", "value": closed}}]},
        {"matches": [{"path": {"value": served}}], "backendRefs": [{"name": "web", "port": 80}]},
    ]
    spec = {"parentRefs": [{"name": "public"}], "hostnames": ["web.example.com"], "rules": rules}
    return resource("gateway.networking.k8s.io/v1", "HTTPRoute", spec)


DOCS = routes(forward(prefix="/docs"))


@pytest.mark.parametrize(
    ("affected", "fixed"),
    [
        (
            [policy("DENY", {"paths": ["/Docs*"]}), DOCS],
            [policy("DENY", {"paths": ["/Docs*"], "notPaths": ["/docs"]}), DOCS],
        ),
        (
            [policy("ALLOW", {"notPaths": ["/docs/"]}), DOCS],
            [policy("ALLOW", {"notPaths": ["/docs/"]}, {"paths": ["/docs"]}), DOCS],
        ),
        (
            [routes(error(exact="/api"), forward(prefix="/api/"))],
            [routes(forward(prefix="/api/"), error(exact="/api"))],
        ),
        ([http_route("/Docs", "/docs")], [http_route("/docs", "/docs")]),
    ],
)
def test_a_served_path_that_spells_a_closed_one_is_reported(affected, fixed):
    def reported(documents):
        found = find_closed_access(
            build_document_set([service_document("shop/web", ["web.example.com"]), *documents])
        )
        return [closed.resource for closed in found if closed.cause == "path-spelling"]

    assert reported(affected) == affected[:1]
    assert reported(fixed) == []
    assert reported([policy("DENY", {"paths": ["/docs*", "/Admin"]}), DOCS]) == []
