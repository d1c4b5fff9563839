# SPDX-License-Identifier: Apache-2.0
"""A service's effective policy: the ownership of hosts and ports, and the rules that apply to them."""

from datetime import timedelta

import pytest
from envoy.config.route.v3 import route_components_pb2, route_pb2

from gtm.model.document import Document
from gtm.model.persistent_map import Map
from gtm.policy.analysis.rules import analyze
from gtm.policy.load import load_documents
from gtm.xds.ir.service import Service
from gtm.xds.resources.http_filters.jwt_authn_rbac import ACCESS_FILTER
from gtm.xds.resources.http_filters.local_ratelimit import LIMIT_FILTER
from gtm.xds.resources.route.virtual_hosts import build_virtual_hosts
from gtm.xds.service_policies import translate_services
from tests.support.gateway_world import Fleet, service_document

LIMIT = {"rateLimits": {"rules": [{"name": "all", "requests": 5, "per": "1h"}]}}
SERVICES = (service_document("shop/cart"), service_document("shop/web", ["web.example.com"], spec=LIMIT))


def policies_of(text: str) -> tuple[dict[str, Service], list[Document]]:
    """Policies by service; of the documents the first is the oldest."""
    documents, _ = load_documents(text)
    fleet = Fleet(domains={}, services=SERVICES, policies=tuple(documents))
    ages = {document.key: age for age, document in enumerate((*SERVICES, *documents), start=1)}
    found, _ = translate_services(fleet.world().evolve(created=Map(ages)))
    return {str(policy.key): policy for policy in found}, documents


def guests_of(policy: Service) -> dict[str, route_components_pb2.VirtualHost]:
    read = route_pb2.RouteConfiguration.FromString(build_virtual_hosts(policy).attached_route_config_fragment)
    return {host.domains[0]: host for host in read.virtual_hosts}


STRAY = """apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {namespace: shop, name: old}
spec:
  parentRefs: [{name: front}]
  hostnames: [old.test]
  rules: [{filters: [{type: RequestRedirect, requestRedirect: {scheme: https}}]}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {namespace: shop, name: any}
spec:
  parentRefs: [{name: front}]
  HOSTS
  rules: [{backendRefs: [{name: web}]}]
---
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {namespace: shop, name: web}
spec:
  targetRefs: [{kind: Service, group: "", name: web}]
  rules: [{to: [{operation: {paths: [/open]}}]}]
"""


def test_a_services_policies_apply_to_a_host_that_only_redirects() -> None:
    found, _ = policies_of(STRAY.replace("HOSTS", ""))
    host = guests_of(found["shop/web"])["old.test"]
    away = [route for route in host.routes if route.HasField("redirect")]
    led = [route for route in host.routes if route.route.cluster]
    assert away
    assert led, "what is for every host is for this one, too"
    assert all(ACCESS_FILTER in route.typed_per_filter_config for route in led)
    assert not any(ACCESS_FILTER in each.typed_per_filter_config for each in (host, *away))
    assert LIMIT_FILTER in host.typed_per_filter_config


def test_a_host_that_only_redirects_has_nothing_of_any_service() -> None:
    found, _ = policies_of(STRAY.replace("HOSTS", "hostnames: [new.test]"))
    (host,) = [hosts["old.test"] for each in found.values() if "old.test" in (hosts := guests_of(each))]
    assert not host.typed_per_filter_config


ENTRY = """---
apiVersion: networking.istio.io/v1
kind: ServiceEntry
metadata: {namespace: shop, name: NAME}
spec: {hosts: [NAME.example.org], ports: [{number: 5432, name: a, protocol: TCP}], resolution: DNS}
"""


def test_the_older_service_entry_gets_a_contested_port_and_the_newer_is_reported() -> None:
    found, documents = policies_of(ENTRY.replace("NAME", "zeta") + ENTRY.replace("NAME", "alpha"))
    opened = {name: policy.ports[0].gateway_port for name, policy in found.items() if "example.org" in name}
    assert opened == {"shop/alpha.example.org": 0, "shop/zeta.example.org": 5432}
    ages = {document.key: age for age, document in enumerate(documents)}
    told = [each for each in analyze(documents, ages) if "gateway port 5432" in each.message]
    assert [each.document for each in told] == ["ServiceEntry/shop/alpha"]


def test_the_421_response_names_a_gateway_port_only_if_the_service_has_one() -> None:
    services, _ = policies_of(ENTRY.replace("NAME", "zeta") + ENTRY.replace("NAME", "alpha"))

    def advice(name: str) -> str:
        routes = route_pb2.RouteConfiguration.FromString(
            build_virtual_hosts(services[name]).egress_route_config_fragment
        )
        body = routes.virtual_hosts[0].routes[0].direct_response.body.inline_string
        return body.removeprefix(f"{name} is not an HTTP service; ")

    assert advice("shop/zeta.example.org") == "connect to gateway port 5432\n"
    assert advice("shop/alpha.example.org") == (
        "its TCP port 5432 is unreachable, because another service has the gateway port\n"
    )


AWAY = """apiVersion: networking.istio.io/v1
kind: ServiceEntry
metadata: {namespace: shop, name: pay}
spec: {hosts: [pay.example.org], ports: [{number: 80, name: a, protocol: HTTP}], resolution: DNS}
---
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {namespace: shop, name: pay}
spec:
  hosts: [pay.test]
  gateways: [front]
  http: [{route: [{destination: {host: pay.example.org}}]}]
---
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {namespace: istio-system, name: front}
spec:
  selector: {matchLabels: {app: istio-ingressgateway}}
  action: DENY
  rules: [{to: [{operation: {paths: [/secret]}}]}]
"""


def test_policies_of_ingress_gateways_hold_on_the_way_out_of_all_clusters_too() -> None:
    host = guests_of(policies_of(AWAY)[0]["shop/pay.example.org"])["pay.test"]
    assert ACCESS_FILTER in host.typed_per_filter_config


RULED = """apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {namespace: shop, name: web}
spec: {hosts: [web], http: [{SAYS, route: [{destination: {host: web}}]}]}
"""


@pytest.mark.parametrize(
    ("says", "timeouts", "one_try_s"),
    [
        ("name: a", {}, None),
        ("timeout: 5s", {}, None),
        ("timeout: 0s", {}, None),
        ("timeout: 5s", {"perTry": "1s"}, 1.0),
        ("timeout: 500ms", {"perTry": "1s"}, None),
        ("timeout: 5s, retries: {attempts: 2, perTryTimeout: 2s}", {"perTry": "1s"}, 2.0),
        ("name: a", {"request": "200ms"}, None),
    ],
)
def test_a_route_has_a_per_try_timeout_only_if_one_is_set_and_can_fire(
    says: str, timeouts: dict[str, str], one_try_s: float | None
) -> None:
    service = service_document("shop/web", spec={"timeouts": timeouts})
    documents, _ = load_documents(RULED.replace("SAYS", says))
    world = Fleet(domains={}, services=(service,), policies=tuple(documents)).world()
    (policy,), _ = translate_services(world)
    (host,) = route_pb2.RouteConfiguration.FromString(
        build_virtual_hosts(policy).egress_route_config_fragment
    ).virtual_hosts
    found = next(each for each in host.routes if each.name.endswith("idempotent")).route.retry_policy
    one_try = found.per_try_timeout.ToTimedelta() if found.HasField("per_try_timeout") else None
    assert one_try == (None if one_try_s is None else timedelta(seconds=one_try_s))


@pytest.mark.parametrize("protocol", ["HTTP", "GRPC"])
def test_responses_have_no_timeout_unless_one_is_configured(protocol: str) -> None:
    """A large download has its time, and a stream of events."""
    service = service_document("shop/web", ["web.test"], protocol=protocol, spec={"timeouts": {}})
    (policy,), _ = translate_services(Fleet(domains={}, services=(service,)).world())
    found = build_virtual_hosts(policy)
    for side in (
        found.egress_route_config_fragment,
        found.public_route_config_fragment,
        found.ingress_route_config_fragment,
    ):
        (host,) = route_pb2.RouteConfiguration.FromString(side).virtual_hosts
        ways = [each.route for each in host.routes if each.HasField("route")]
        assert {each.timeout.ToMilliseconds() for each in ways} == {0}
        assert all(each.HasField("timeout") for each in ways), "Envoy has a time-out of its own"


LED = """apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {namespace: shop, name: web}
spec:
  hosts: [web]
  gateways: [mesh, front]
  http:
  - {match: [{uri: {prefix: /cart}}], route: [{destination: {host: cart}}]}
  - {match: [{uri: {prefix: /v1}}], route: [{destination: {host: cart, subset: v1}}]}
  - {match: [{uri: {prefix: /some}}], route: [{destination: {host: web}, weight: 9}, SOME]}
  - {route: [{destination: {host: web}}]}
---
apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {namespace: shop, name: cart}
spec:
  host: cart
  trafficPolicy: {loadBalancer: {consistentHash: {httpCookie: {name: user, ttl: 0s}}}}
  subsets: [{name: v1, labels: {v: a}, trafficPolicy: {loadBalancer: {consistentHash: {useSourceIp: true}}}}]
"""


def test_clients_stay_with_endpoints_of_whichever_service_a_rule_leads_to() -> None:
    policies, _ = policies_of(LED.replace("SOME", "{destination: {host: cart}, weight: 1}"))
    read = route_pb2.RouteConfiguration.FromString(
        build_virtual_hosts(policies["shop/web"]).public_route_config_fragment
    )
    (host,) = read.virtual_hosts
    found = {
        route.match.prefix: [each.WhichOneof("policy_specifier") for each in route.route.hash_policy]
        for route in host.routes
    }
    assert found == {"/cart": ["cookie"], "/v1": ["connection_properties"], "/some": ["cookie"], "/": []}


def test_gateways_wait_as_the_service_says_to_which_a_rule_leads() -> None:
    documents, _ = load_documents(LED.replace("SOME", "{destination: {host: cart}, weight: 1}"))
    slow = service_document("shop/cart", spec={"timeouts": {"perTry": "5s", "request": "60s", "idle": "10m"}})
    quick = service_document("shop/web", spec={"timeouts": {"perTry": "1s", "request": "2s", "idle": "3s"}})
    world = Fleet(domains={}, services=(slow, quick), policies=tuple(documents)).world()
    policies = {str(policy.key): policy for policy in translate_services(world)[0]}
    read = route_pb2.RouteConfiguration.FromString(
        build_virtual_hosts(policies["shop/web"]).egress_route_config_fragment
    )
    found = {
        each.match.prefix: (
            each.route.retry_policy.per_try_timeout.seconds,
            each.route.timeout.seconds,
            each.route.idle_timeout.seconds,
        )
        for each in read.virtual_hosts[0].routes
        if each.name.endswith("idempotent")
    }
    assert found == {"/cart": (5, 60, 600), "/v1": (5, 60, 600), "/some": (5, 60, 600), "/": (1, 2, 3)}
