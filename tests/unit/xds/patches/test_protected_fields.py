# SPDX-License-Identifier: Apache-2.0
"""No EnvoyFilter can change a protected field."""

from collections.abc import Iterable

import pytest
from envoy.config.route.v3 import route_components_pb2, route_pb2
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from gtm.model.document import ClientMap, Document, EnvoyFilter
from gtm.policy.envoy_filter.validate import OPERATIONS
from gtm.xds.patches.patch import BUILT_IN_FILTERS
from gtm.xds.patches.protected_fields import ROUTER
from gtm.xds.resource import CLUSTER, ENDPOINT, LISTENER, ROUTE, SECRET, XdsSnapshot
from gtm.xds.resources.route.virtual_hosts import clusters_of
from tests.support.effort import tries
from tests.support.gateway_world import Fleet
from tests.unit.xds.patched import (
    APART,
    BEFORE_MANAGER,
    CHAIN,
    CODE,
    DEFAULT,
    ECHO,
    HCM,
    HCM_ROUTES,
    INWARD,
    LIMIT,
    LISTENS,
    LUA,
    NEW,
    OFF,
    OWN,
    RAW,
    ROUTE_OWN,
    SERVICE,
    SIDES,
    STOLEN,
    TAKEN,
    WEB,
    A,
    L,
    N,
    built,
    cluster,
    envoy_filter,
    listener,
    manager,
    patch,
    sub,
    told,
)


@pytest.mark.parametrize(
    ("wrong", "reason"),
    [
        (patch("CLUSTER", "MERGE", {"type": "STATIC"}), "changes type"),
        (patch("CLUSTER", "MERGE", {"transport_socket": RAW}), "changes transport_socket"),
        (
            patch("CLUSTER", "MERGE", {"eds_cluster_config": {"service_name": "x"}}),
            "changes eds_cluster_config",
        ),
        (patch("CLUSTER", "MERGE", {"connect_timeout": "-1s"}), "connect_timeout -1 isn't above 0"),
        (patch("CLUSTER", "ADD", {**NEW, "name": "shop/web|egress"}), "names with | are reserved"),
        (patch("CLUSTER", "ADD", {"name": "new", "type": "EDS"}), "no EDS endpoints"),
        (
            patch("CLUSTER", "ADD", STOLEN),
            "gateway:certificate",
        ),
        (patch("HTTP_FILTER", "ADD", {"name": "lua", "typed_config": CODE}), "changes x-gtm-"),
        (patch("HTTP_FILTER", "REMOVE", **sub("envoy.filters.http.rbac")), "access control depends"),
        (patch("HTTP_FILTER", "REMOVE", **sub("envoy.filters.http.health_check")), "access control depends"),
        (patch("HTTP_FILTER", "REMOVE", **sub("envoy.router")), "leaves no router"),
        (patch("NETWORK_FILTER", "REMOVE", **BEFORE_MANAGER), "no http_conn"),
        (
            patch("NETWORK_FILTER", "MERGE", {"typed_config": HCM_ROUTES}, **BEFORE_MANAGER),
            "forward_client_cert",
        ),
        (patch("NETWORK_FILTER", "MERGE", {"typed_config": ECHO}, **BEFORE_MANAGER), "its configuration is"),
        (
            patch("FILTER_CHAIN", "MERGE", {"transport_socket": RAW}, context="SIDECAR_INBOUND"),
            "transport_socket",
        ),
        (patch("FILTER_CHAIN", "ADD", CHAIN, **INWARD), "bypass mutual TLS"),
        (patch("VIRTUAL_HOST", "MERGE", {"domains": ["other.test"]}), "changes the name or domains"),
        (
            patch("VIRTUAL_HOST", "MERGE", {"typed_per_filter_config": {"gtm.access": OFF}}),
            "filter gtm.access",
        ),
        (
            patch("HTTP_ROUTE", "MERGE", {"typed_per_filter_config": {"gtm.access.plaintext": OFF}}),
            "filter gtm.access.plaintext",
        ),
        (
            patch("VIRTUAL_HOST", "MERGE", {"typed_per_filter_config": {"gtm.partners": OFF}}),
            "filter gtm.partners",
        ),
        (patch("VIRTUAL_HOST", "REMOVE", **INWARD), "other clusters depend on"),
        (patch("VIRTUAL_HOST", "ADD", OWN, **INWARD), "serves only services"),
        (patch("VIRTUAL_HOST", "ADD", TAKEN), "belongs to a service"),
        (patch("HTTP_ROUTE", "MERGE", {"request_headers_to_remove": ["X-Gtm-Source"]}), "removes the header"),
        (patch("HTTP_ROUTE", "MERGE", {"route": {"cluster": "shop/cart|egress"}}), "use a VirtualService"),
        (patch("HTTP_ROUTE", "MERGE", {"route": {"cluster_header": "x"}}), "choose their upstream"),
        (patch("ROUTE_CONFIGURATION", "MERGE", {"vhost_header": "x"}), "changes vhost_header"),
        (
            patch("HTTP_FILTER", "ADD", {"name": "x", "config_discovery": APART}),
            "no extension config is named x",
        ),
    ],
)
def test_only_the_patch_that_changes_a_protected_field_is_skipped(
    fleet: Fleet, wrong: dict[str, object], reason: str
) -> None:
    good = patch("LISTENER", "MERGE", LIMIT)
    with_it, without = (built(fleet, envoy_filter(*found)) for found in ([good, wrong], [good]))
    assert reason in "\n".join(told(with_it)), told(with_it)
    assert all("configPatches[1]" in line for line in told(with_it))
    assert with_it.snapshot.of(LISTENER) == without.snapshot.of(LISTENER)


@pytest.mark.parametrize("apply_to", ["LISTENER", "FILTER_CHAIN", "NETWORK_FILTER", "ROUTE_CONFIGURATION"])
def test_documents_of_services_change_nothing_that_others_share(fleet: Fleet, apply_to: str) -> None:
    document = envoy_filter(patch(apply_to, "MERGE", {}), namespace="shop")
    found = built(fleet, document)
    assert "share" in told(found)[0]
    assert found.snapshot.resources == built(fleet).snapshot.resources


def test_names_that_gateways_use_themselves_are_known(fleet: Fleet) -> None:
    """A filter of the same name would be told what is meant for theirs."""
    north = {"name": "north", "locality": {"region": "n"}, "cidrs": ["10.0.0.0/8"]}
    clients = {"default": "far", "localities": [north, {"name": "far", "locality": {"region": "f"}}]}
    found = built(fleet, ClientMap.model_validate({"metadata": {"name": "c"}, "spec": clients})).snapshot
    used = {each.name for side in SIDES for each in manager(found, side).http_filters}
    assert "envoy.filters.http.ip_tagging" in used
    assert {name for name in used if not name.startswith("gtm.")} <= BUILT_IN_FILTERS | {ROUTER}


VALUES: dict[str, list[object]] = {
    "LISTENER": [LIMIT, LISTENS, {"name": "x"}, {"filter_chains": [CHAIN]}, {"default_filter_chain": CHAIN}],
    "FILTER_CHAIN": [CHAIN, {"transport_socket": RAW}, {"filter_chain_match": {"server_names": ["x"]}}],
    "LISTENER_FILTER": [L],
    "NETWORK_FILTER": [N, {"typed_config": HCM}, {"typed_config": HCM_ROUTES}, {"name": "x"}],
    "HTTP_FILTER": [A, {"name": "envoy.filters.http.rbac", "typed_config": LUA}, {"name": "x"}, {}],
    "ROUTE_CONFIGURATION": [{"name": "x"}, {"virtual_hosts": [OWN]}, {"internal_only_headers": ["x"]}],
    "VIRTUAL_HOST": [OWN, TAKEN, {"typed_per_filter_config": {"gtm.access": OFF}}, {"domains": ["*"]}],
    "HTTP_ROUTE": [ROUTE_OWN, {"route": {"cluster": "shop/cart|egress"}}, {"redirect": {}}, {"name": "x"}],
    "CLUSTER": [NEW, LIMIT, {"type": "STATIC"}, {"transport_socket": RAW}, {"common_lb_config": {}}],
}
FILTERS = ["health_check", "rbac", "router", "jwt_authn", "cors", "a"]
MATCHES: dict[str, list[dict[str, object]]] = {
    "CLUSTER": [{}, SERVICE, {"cluster": {"name": "shop/web|local"}}],
    **{key: [{}, WEB, DEFAULT] for key in ("ROUTE_CONFIGURATION", "VIRTUAL_HOST", "HTTP_ROUTE")},
    "HTTP_FILTER": [{}, BEFORE_MANAGER, *(sub(f"envoy.filters.http.{name}") for name in FILTERS)],
}


@st.composite
def drawn(draw: st.DrawFn) -> Document:
    patches = []
    for _ in range(draw(st.integers(1, 4))):
        apply_to = draw(st.sampled_from(sorted(VALUES)))
        match = draw(st.sampled_from(MATCHES.get(apply_to, [{}, BEFORE_MANAGER])))
        context = draw(st.sampled_from(["ANY", "GATEWAY", "SIDECAR_INBOUND", "SIDECAR_OUTBOUND"]))
        operation = draw(st.sampled_from(sorted(OPERATIONS["HTTP_FILTER"])))
        value = draw(st.sampled_from(VALUES[apply_to]))
        patches.append(patch(apply_to, operation, value, context=context, **match))
    namespace = draw(st.sampled_from(["istio-system", "shop", "elsewhere"]))
    metadata = {"namespace": namespace, "name": draw(st.sampled_from("abc"))}
    return EnvoyFilter.model_validate({"metadata": metadata, "spec": {"configPatches": patches}})


def hosts(found: XdsSnapshot, side: str) -> Iterable[route_components_pb2.VirtualHost]:
    return route_pb2.RouteConfiguration.FromString(found.of(ROUTE)[side].body).virtual_hosts


def kept(found: XdsSnapshot) -> dict[str, object]:
    """What keeps clusters secure and routing right, read without the code under test."""
    ingress, callers = listener(found, "ingress"), manager(found, "ingress")
    services = {name: cluster(found, name) for name in found.of(CLUSTER) if "|" in name}
    return {
        "ways in": [(c.filter_chain_match, c.transport_socket) for c in ingress.filter_chains],
        "other ways in": ingress.HasField("default_filter_chain"),
        "first filters": list(callers.http_filters)[:2],
        "access": [
            [f for f in manager(found, side).http_filters if f.name.startswith("gtm.")] for side in SIDES
        ],
        "certificates": (callers.forward_client_cert_details, callers.set_current_client_cert_details),
        "shares": found.of(ENDPOINT),
        "anchors": found.of(SECRET),
        "proofs": {
            name: (c.type, c.eds_cluster_config, c.transport_socket, list(c.transport_socket_matches))
            for name, c in services.items()
        },
        "inward": {
            way
            for vhost in route_pb2.RouteConfiguration.FromString(
                found.of(ROUTE)["ingress"].body
            ).virtual_hosts
            for way in clusters_of(vhost)
        },
        "guards against loops": {
            vhost.routes[0].name for vhost in hosts(found, "egress") if "/" in vhost.name
        }
        | {"loop"},
    }


@settings(deadline=None, max_examples=tries(40), suppress_health_check=[HealthCheck.function_scoped_fixture])
@given(documents=st.lists(drawn(), min_size=1, max_size=3, unique_by=lambda document: document.key))
def test_no_patch_raises_or_changes_security_settings(fleet: Fleet, documents: list[Document]) -> None:
    assert kept(built(fleet, *documents).snapshot) == kept(built(fleet).snapshot)
