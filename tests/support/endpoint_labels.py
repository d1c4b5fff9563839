# SPDX-License-Identifier: Apache-2.0
"""Reports with endpoint labels, and policies that select by them."""

import json

from gtm.model.endpoint_labels import EndpointGroup, describe_groups
from gtm.model.report import LocalityHealth, ServiceReport
from tests.support.tcp_identity import manifest

NEEDS_TOKEN = {"from": [{"source": {"requestPrincipals": ["*"]}}]}


def labelled_report(*label_sets, ports=((80, 8080),), unknown_until=0):
    groups = {EndpointGroup(frozenset(labels.items()), tuple(ports)) for labels in label_sets}
    counts = (LocalityHealth(total=len(label_sets), healthy=len(label_sets)),)
    return ServiceReport(localities=counts, labels=describe_groups(groups, unknown_until))


def operation(**fields):
    return {"to": [{"operation": fields}]}


def selecting(name, labels, action, *rules):
    spec = {"selector": {"matchLabels": labels}, "action": action, "rules": rules}
    return manifest("security.istio.io/v1", "AuthorizationPolicy", spec, name)


def tokens_for(name, labels, issuer, **fields):
    rule = {"issuer": issuer.name, "jwks": issuer.keys, **fields}
    spec = {"selector": {"matchLabels": labels}, "jwtRules": [rule]}
    return manifest("security.istio.io/v1", "RequestAuthentication", spec, name)


def version_subsets(host, *versions):
    subsets = [{"name": version, "labels": {"version": version}} for version in versions]
    return manifest("networking.istio.io/v1", "DestinationRule", {"host": host, "subsets": subsets}, host)


def routes(host, *rules, name=""):
    spec = {"hosts": [host, f"{host}.example.com"], "http": rules}
    return manifest("networking.istio.io/v1", "VirtualService", spec, name or host)


def to(*destinations, header="", **fields):
    """Return a rule that splits evenly. A destination is `host` or `host/subset`."""
    targets = (dict(zip(("host", "subset"), each.split("/"), strict=False)) for each in destinations)
    rule = {"route": [{"destination": each, "weight": 100 // len(destinations)} for each in targets]}
    match = {"match": [{"headers": {"x-to": {"exact": header}}}]} if header else {}
    return rule | match | fields


def accepting(cause, text):
    resource = json.loads(text)
    resource["metadata"]["annotations"] = {"gtm.internal/accept-closed": cause}
    return json.dumps(resource)
