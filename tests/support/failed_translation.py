# SPDX-License-Identifier: Apache-2.0
"""A fleet, and bugs that the translation of its service shop/web runs into."""

from gtm.model.ids import ServiceKey
from gtm.xds import service_policies
from gtm.xds.resources.cluster import clusters
from gtm.xds.resources.route import virtual_hosts
from tests.support.gateway_world import Fleet, policy_document, route, service_document

WEB = ServiceKey("shop", "web")
STEPS = [
    (service_policies, "translate_rate_limits"),
    (service_policies, "add_destination_settings"),
    (virtual_hosts, "build_virtual_hosts"),
    (clusters, "build_egress_and_local_clusters"),
]
_SUBSET = """apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {namespace: shop, name: web}
spec: {host: web, subsets: [{name: all}]}"""
_ROUTE = """apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {namespace: shop, name: front}
spec:
  hosts: [front]
  http:
  - {match: [{uri: {prefix: /web}}], route: [{destination: {host: web, subset: all}}]}
  - {route: [{destination: {host: front}}]}"""


def fleet_with_route_to_web(domains):
    """shop/front routes /web to a subset of shop/web, and pay/web is a bystander."""
    services = (
        service_document("shop/web", ["shop.example.com"]),
        service_document("shop/front", ["front.example.com"]),
        service_document("pay/web", ["pay.example.com"]),
    )
    return Fleet(
        domains=domains,
        services=services,
        policies=(policy_document(_SUBSET), policy_document(_ROUTE)),
        exports={str(each.service): tuple(domains) for each in services},
        routes={str(each.service): (route("eu", {"eu": 100}),) for each in services},
    )


def break_web(monkeypatch, module, name):
    """The bug is in the translation of the service's settings, which its closed form does not have."""
    original = getattr(module, name)

    def broken(subject, *arguments):
        if getattr(subject, "service", subject.key) == WEB and not getattr(subject, "failure", ""):
            raise ZeroDivisionError("a bug")
        return original(subject, *arguments)

    monkeypatch.setattr(module, name, broken)
