# SPDX-License-Identifier: Apache-2.0
"""EnvoyFilters: every operation on everything that it applies to, in order, within its sandbox."""

from collections.abc import Sequence
from dataclasses import replace

import pytest
from envoy.extensions.filters.network.http_connection_manager.v3 import (
    http_connection_manager_pb2 as hcm_pb2,
)

from gtm.model.document import GlobalService
from gtm.model.persistent_map import Map
from gtm.policy.envoy_filter.validate import OPERATIONS
from gtm.xds.resource import CLUSTER, LISTENER, ROUTE
from gtm.xds.snapshot import assemble_assignment, prepare_translation
from tests.support.gateway_world import Fleet, policy_document
from tests.unit.xds.patched import (
    APART,
    BEFORE_MANAGER,
    CHAIN,
    CLUSTERS,
    DEFAULT,
    HCM,
    HTTP,
    LIMIT,
    LISTENS,
    LUA,
    NETWORK,
    NEW,
    OWN,
    PROXY_MATCH,
    ROUTE_OWN,
    SERVICE,
    SIDES,
    WEB,
    A,
    B,
    K,
    L,
    M,
    N,
    built,
    cluster,
    envoy_filter,
    host,
    http_filters,
    listener,
    manager,
    patch,
    seen,
    sub,
    told,
)

CASES: list[tuple[str, str, Sequence[dict[str, object]], list[str]]] = [
    ("LISTENER", "ADD", [patch("LISTENER", "ADD", LISTENS)], [*SIDES, "own"]),
    (
        "LISTENER",
        "MERGE",
        [patch("LISTENER", "MERGE", LIMIT, context="GATEWAY")],
        ["egress", "public=9", "ingress"],
    ),
    ("LISTENER", "REMOVE", [patch("LISTENER", "REMOVE")], SIDES),
    ("LISTENER_FILTER", "ADD", [patch("LISTENER_FILTER", "ADD", L)], ["proxy"]),
    (
        "LISTENER_FILTER",
        "INSERT_BEFORE",
        [patch("LISTENER_FILTER", "ADD", L), patch("LISTENER_FILTER", "INSERT_BEFORE", K, **PROXY_MATCH)],
        ["other", "proxy"],
    ),
    (
        "LISTENER_FILTER",
        "INSERT_AFTER",
        [patch("LISTENER_FILTER", "ADD", L), patch("LISTENER_FILTER", "INSERT_AFTER", K, **PROXY_MATCH)],
        ["proxy", "other"],
    ),
    (
        "LISTENER_FILTER",
        "INSERT_FIRST",
        [patch("LISTENER_FILTER", "ADD", L), patch("LISTENER_FILTER", "INSERT_FIRST", K)],
        ["other", "proxy"],
    ),
    (
        "LISTENER_FILTER",
        "REPLACE",
        [patch("LISTENER_FILTER", "ADD", L), patch("LISTENER_FILTER", "REPLACE", K, **PROXY_MATCH)],
        ["other"],
    ),
    (
        "LISTENER_FILTER",
        "REMOVE",
        [patch("LISTENER_FILTER", "ADD", L), patch("LISTENER_FILTER", "REMOVE", **PROXY_MATCH)],
        [],
    ),
    ("FILTER_CHAIN", "ADD", [patch("FILTER_CHAIN", "ADD", CHAIN, context="GATEWAY")], ["5", "own0"]),
    (
        "FILTER_CHAIN",
        "MERGE",
        [patch("FILTER_CHAIN", "MERGE", {"transport_socket_connect_timeout": "7s"})],
        ["7"],
    ),
    ("FILTER_CHAIN", "REMOVE", [patch("FILTER_CHAIN", "REMOVE")], ["5"]),
    ("NETWORK_FILTER", "ADD", [patch("NETWORK_FILTER", "ADD", N)], ["rbac", "http_connection_manager", "0"]),
    (
        "NETWORK_FILTER",
        "INSERT_BEFORE",
        [patch("NETWORK_FILTER", "INSERT_BEFORE", N, **BEFORE_MANAGER)],
        ["rbac", "http_connection_manager", "0"],
    ),
    (
        "NETWORK_FILTER",
        "INSERT_AFTER",
        [patch("NETWORK_FILTER", "ADD", N), patch("NETWORK_FILTER", "INSERT_AFTER", M, **NETWORK)],
        ["rbac", "more", "http_connection_manager", "0"],
    ),
    (
        "NETWORK_FILTER",
        "INSERT_FIRST",
        [patch("NETWORK_FILTER", "ADD", N), patch("NETWORK_FILTER", "INSERT_FIRST", M)],
        ["more", "rbac", "http_connection_manager", "0"],
    ),
    (
        "NETWORK_FILTER",
        "REPLACE",
        [patch("NETWORK_FILTER", "ADD", N), patch("NETWORK_FILTER", "REPLACE", M, **NETWORK)],
        ["more", "http_connection_manager", "0"],
    ),
    (
        "NETWORK_FILTER",
        "REMOVE",
        [patch("NETWORK_FILTER", "ADD", N), patch("NETWORK_FILTER", "REMOVE", **NETWORK)],
        ["http_connection_manager", "0"],
    ),
    (
        "NETWORK_FILTER",
        "MERGE",
        [patch("NETWORK_FILTER", "MERGE", {"typed_config": HCM}, **BEFORE_MANAGER)],
        ["http_connection_manager", "96"],
    ),
    ("HTTP_FILTER", "ADD", [patch("HTTP_FILTER", "ADD", A)], [*HTTP[:-1], "a", "router"]),
    (
        "HTTP_FILTER",
        "INSERT_BEFORE",
        [patch("HTTP_FILTER", "INSERT_BEFORE", A, **sub("envoy.fault"))],
        [*HTTP[:6], "a", *HTTP[6:]],
    ),
    (
        "HTTP_FILTER",
        "INSERT_AFTER",
        [patch("HTTP_FILTER", "INSERT_AFTER", A, **sub("envoy.filters.http.cors"))],
        [*HTTP[:2], "a", *HTTP[2:]],
    ),
    (
        "HTTP_FILTER",
        "INSERT_FIRST",
        [patch("HTTP_FILTER", "INSERT_FIRST", A)],
        ["health_check", "a", *HTTP[1:]],
    ),
    (
        "HTTP_FILTER",
        "REPLACE",
        [patch("HTTP_FILTER", "REPLACE", A, context="GATEWAY", **sub("envoy.filters.http.fault"))],
        [*HTTP[:6], "a", *HTTP[7:]],
    ),
    (
        "HTTP_FILTER",
        "REMOVE",
        [patch("HTTP_FILTER", "REMOVE", context="GATEWAY", **sub("envoy.filters.http.fault"))],
        [*HTTP[:6], *HTTP[7:]],
    ),
    (
        "HTTP_FILTER",
        "MERGE",
        [patch("HTTP_FILTER", "ADD", A), patch("HTTP_FILTER", "MERGE", B, **sub("a"))],
        [*HTTP[:-1], "b", "router"],
    ),
    (
        "ROUTE_CONFIGURATION",
        "MERGE",
        [patch("ROUTE_CONFIGURATION", "MERGE", {"max_direct_response_body_size_bytes": 9})],
        ["9"],
    ),
    (
        "VIRTUAL_HOST",
        "ADD",
        [patch("VIRTUAL_HOST", "ADD", OWN, context="GATEWAY")],
        ["shop/web=03", "own=01"],
    ),
    (
        "VIRTUAL_HOST",
        "MERGE",
        [patch("VIRTUAL_HOST", "MERGE", {"include_request_attempt_count": True}, **WEB)],
        ["shop/web=13"],
    ),
    (
        "VIRTUAL_HOST",
        "REPLACE",
        [patch("VIRTUAL_HOST", "REPLACE", OWN, context="GATEWAY", **WEB)],
        ["shop/web=02"],
    ),
    ("VIRTUAL_HOST", "REMOVE", [patch("VIRTUAL_HOST", "REMOVE", context="GATEWAY", **WEB)], []),
    (
        "HTTP_ROUTE",
        "ADD",
        [patch("HTTP_ROUTE", "ADD", ROUTE_OWN)],
        ["loop=0", "idempotent=10", "other=10", "own=0"],
    ),
    (
        "HTTP_ROUTE",
        "INSERT_FIRST",
        [patch("HTTP_ROUTE", "INSERT_FIRST", ROUTE_OWN)],
        ["loop=0", "own=0", "idempotent=10", "other=10"],
    ),
    (
        "HTTP_ROUTE",
        "INSERT_BEFORE",
        [patch("HTTP_ROUTE", "INSERT_BEFORE", ROUTE_OWN, **DEFAULT)],
        ["loop=0", "idempotent=10", "own=0", "other=10"],
    ),
    (
        "HTTP_ROUTE",
        "INSERT_AFTER",
        [patch("HTTP_ROUTE", "INSERT_AFTER", ROUTE_OWN, **DEFAULT)],
        ["loop=0", "idempotent=10", "other=10", "own=0"],
    ),
    (
        "HTTP_ROUTE",
        "MERGE",
        [patch("HTTP_ROUTE", "MERGE", {"route": {"timeout": "3s"}}, **DEFAULT)],
        ["loop=0", "idempotent=10", "other=3"],
    ),
    ("HTTP_ROUTE", "REMOVE", [patch("HTTP_ROUTE", "REMOVE", **DEFAULT)], ["loop=0", "idempotent=10"]),
    ("CLUSTER", "ADD", [patch("CLUSTER", "ADD", NEW)], [*(f"{n}=0" for n in CLUSTERS), "new=0"]),
    (
        "CLUSTER",
        "MERGE",
        [patch("CLUSTER", "MERGE", LIMIT, context="SIDECAR_OUTBOUND", **SERVICE)],
        ["shop/cart|egress=9", *(f"{n}=0" for n in CLUSTERS[1:])],
    ),
    ("CLUSTER", "REMOVE", [patch("CLUSTER", "REMOVE")], [f"{n}=0" for n in CLUSTERS]),
    (
        "EXTENSION_CONFIG",
        "ADD",
        [
            patch("EXTENSION_CONFIG", "ADD", A),
            patch(
                "HTTP_FILTER",
                "ADD",
                {"name": "a", "config_discovery": APART},
            ),
        ],
        [*HTTP[:-1], "a", "router"],
    ),
]
REFUSED = {("LISTENER", "REMOVE"), ("FILTER_CHAIN", "REMOVE"), ("CLUSTER", "REMOVE")}


@pytest.mark.parametrize(("apply_to", "operation", "patches", "wanted"), CASES)
def test_every_operation_behaves_as_in_istio(
    fleet: Fleet, apply_to: str, operation: str, patches: Sequence[dict[str, object]], wanted: list[str]
) -> None:
    found = built(fleet, envoy_filter(*patches))
    assert seen(found.snapshot, apply_to.replace("EXTENSION_CONFIG", "HTTP_FILTER")) == wanted
    assert bool(told(found)) is ((apply_to, operation) in REFUSED), told(found)


def test_the_table_has_every_operation_that_does_something() -> None:
    same = {("EXTENSION_CONFIG", "INSERT_"), ("LISTENER", "INSERT_"), ("CLUSTER", "INSERT_")}
    same |= {("FILTER_CHAIN", "INSERT_"), ("VIRTUAL_HOST", "INSERT_")}
    known = {(apply_to, operation) for apply_to, operation, _, _ in CASES}
    for apply_to, operations in OPERATIONS.items():
        for operation in operations - {"MERGE_AND_REPLACE_LIST"}:
            as_add = operation.startswith("INSERT_") and (apply_to, "INSERT_") in same
            assert as_add or (apply_to, operation) in known, (apply_to, operation)


def test_envoy_filters_mark_the_resources_they_change_and_leave_others_alone(
    fleet: Fleet,
) -> None:
    plain, patched = (
        built(fleet).snapshot,
        built(fleet, envoy_filter(patch("CLUSTER", "MERGE", LIMIT, **SERVICE))),
    )
    changed = [
        name
        for kind in (LISTENER, ROUTE, CLUSTER)
        for name, resource in patched.snapshot.of(kind).items()
        if resource != plain.of(kind)[name]
    ]
    assert changed == ["shop/cart|egress", "shop/cart|local"]
    marks = cluster(patched.snapshot, "shop/cart|egress").metadata.filter_metadata["gtm.patches"]
    assert "EnvoyFilter/istio-system/one" in str(marks)


def test_only_resources_that_a_patch_changes_are_rebuilt(fleet: Fleet) -> None:
    documents = (envoy_filter(patch("CLUSTER", "MERGE", LIMIT)),)
    world = replace(fleet, policies=documents).world()
    before = prepare_translation(world, fleet.plan())
    later = envoy_filter(patch("CLUSTER", "MERGE", {"connect_timeout": "1s"}, **SERVICE), name="two")
    after = prepare_translation(
        world.evolve(documents=world.documents.set(later.key, later)), fleet.plan(), before
    ).catalog.services
    same = {str(key): parts is before.catalog.services[key] for key, parts in after.items()}
    assert same == {"shop/cart": False, "shop/web": True}


def test_patches_act_by_priority_then_root_namespace_then_age(fleet: Fleet) -> None:
    def limit(size: int) -> dict[str, object]:
        return patch("CLUSTER", "MERGE", {"per_connection_buffer_limit_bytes": size})

    documents = [
        envoy_filter(limit(1), name="a"),
        envoy_filter(limit(2), name="b"),
        envoy_filter(limit(3), name="c", namespace="shop"),
        envoy_filter(limit(4), name="d", priority=-1),
    ]
    world = replace(fleet, policies=tuple(documents)).world()

    def last(**created: int) -> int:
        keys = {doc.key: created.get(doc.metadata.name, 9) for doc in documents}
        found = assemble_assignment(
            prepare_translation(world.evolve(created=Map(keys)), fleet.plan()), "eu"
        ).snapshot
        return int(cluster(found).per_connection_buffer_limit_bytes.value)

    assert last() == 3
    del documents[2]
    world = replace(fleet, policies=tuple(documents)).world()
    assert [last(), last(b=1)] == [2, 1]


def test_a_filter_of_one_service_is_off_for_all_others(fleet: Fleet) -> None:
    settings = {"typed_per_filter_config": {"a": {**LUA, "name": "x"}}}
    settings["typed_per_filter_config"]["a"] = {
        "@type": "type.googleapis.com/envoy.extensions.filters.http.lua.v3.LuaPerRoute",
        "name": "x",
    }
    document = envoy_filter(
        patch(
            "HTTP_FILTER", "INSERT_BEFORE", A, context="SIDECAR_OUTBOUND", **sub("envoy.filters.http.router")
        ),
        patch("HTTP_ROUTE", "MERGE", settings, context="SIDECAR_OUTBOUND", **DEFAULT),
        namespace="shop",
        targetRefs=[{"kind": "Service", "name": "cart"}],
    )
    found = built(fleet, document).snapshot
    name = "a shop/one"
    assert [f.disabled for f in manager(found, "egress").http_filters if f.name == name] == [True]
    assert name not in http_filters(found)
    assert name not in host(found, "egress").typed_per_filter_config
    cart = host(found, "egress", "shop/cart")
    assert cart.typed_per_filter_config[name].type_url.endswith("FilterConfig")
    ways = {route.name: route.typed_per_filter_config for route in cart.routes}
    assert ways["other"][name].type_url.endswith("LuaPerRoute")
    assert name not in ways["idempotent"]


@pytest.mark.parametrize(
    ("name", "patched"),
    [
        ("api", {"web/api/idempotent", "web/api/other"}),
        ("web/api", {"web/api/idempotent", "web/api/other"}),
        ("ap", set()),
        ("default", set()),
        ("", {"web/api/idempotent", "web/api/other", "web/1/idempotent", "web/1/other"}),
    ],
)
def test_a_route_is_found_by_the_name_of_its_rule(fleet: Fleet, name: str, patched: set[str]) -> None:
    ruled = policy_document(
        "apiVersion: networking.istio.io/v1\nkind: VirtualService\nmetadata: {namespace: shop, name: web}\n"
        "spec: {hosts: ['*'], gateways: [front], http: [{name: api, match: [{uri: {prefix: /api}}], "
        "route: [{destination: {host: web}}]}, {route: [{destination: {host: web}}]}]}"
    )
    where = {"routeConfiguration": {"vhost": {"name": "*:8080", "route": {"name": name}}}}
    changed = patch("HTTP_ROUTE", "MERGE", {"route": {"timeout": "3s"}}, context="GATEWAY", **where)
    found = built(fleet, ruled, envoy_filter(changed)).snapshot
    assert {route.name for route in host(found).routes if route.route.timeout.seconds == 3} == patched


def test_config_for_a_duplicate_of_a_built_in_filter_reaches_only_the_new_filter(fleet: Fleet) -> None:
    limit = {"name": "envoy.filters.http.local_ratelimit", "typed_config": LUA}
    told_it = {"typed_per_filter_config": {"envoy.filters.http.local_ratelimit": LUA}}
    found = built(
        fleet, envoy_filter(patch("HTTP_FILTER", "ADD", limit), patch("HTTP_ROUTE", "MERGE", told_it))
    ).snapshot
    name = "local_ratelimit istio-system/one"
    assert http_filters(found)[-3:] == ["local_ratelimit", name, "router"]
    told_to = {tuple(way.typed_per_filter_config) for way in host(found).routes[1:]}
    assert told_to == {(f"envoy.filters.http.{name}",)}


def test_a_filter_before_rbac_also_precedes_it_for_plaintext_callers(
    fleet: Fleet,
) -> None:
    opened = policy_document(
        "apiVersion: security.istio.io/v1\nkind: PeerAuthentication\n"
        "metadata: {namespace: shop, name: web, annotations: {gtm.internal/plaintext-ingress: 'true'}}\n"
        "spec: {selector: {matchLabels: {app: web}}, mtls: {mode: PERMISSIVE}}"
    )
    asks = patch(
        "HTTP_FILTER", "INSERT_BEFORE", A, context="SIDECAR_INBOUND", **sub("envoy.filters.http.rbac")
    )
    found = built(fleet, opened, envoy_filter(asks))
    assert told(found) == []
    order = {}
    for chain in listener(found.snapshot, "ingress").filter_chains:
        config = hcm_pb2.HttpConnectionManager()
        if chain.filters[-1].typed_config.Unpack(config):
            names = [each.name for each in config.http_filters]
            order[config.stat_prefix] = names[names.index("a") + 1]
    assert order == {"ingress": "gtm.access", "plaintext": "gtm.access.plaintext"}


def test_patches_leave_listeners_of_non_http_services_unchanged(fleet: Fleet) -> None:
    spec = {"ports": [{"name": "sql", "port": 5432, "protocol": "TCP", "gatewayPort": 5432}]}
    sql = GlobalService.model_validate({"metadata": {"namespace": "shop", "name": "sql"}, "spec": spec})
    with_it = replace(fleet, services=(*fleet.services, sql))
    patched = built(with_it, envoy_filter(patch("LISTENER", "MERGE", LIMIT))).snapshot.of(LISTENER)
    own = {name: found for name, found in built(with_it).snapshot.of(LISTENER).items() if name not in SIDES}
    assert own
    assert {name: patched[name] for name in own} == own


def test_removing_an_absent_filter_chain_changes_nothing(fleet: Fleet) -> None:
    removal = patch("FILTER_CHAIN", "REMOVE", listener={"filterChain": {"name": "absent"}})
    assembly = built(fleet, envoy_filter(removal))
    assert assembly.snapshot.of(LISTENER) == built(fleet).snapshot.of(LISTENER)
    assert "changes nothing" in told(assembly)[0]
