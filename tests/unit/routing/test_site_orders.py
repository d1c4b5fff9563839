# SPDX-License-Identifier: Apache-2.0
"""`routing.orderByLocality` in the plan, and in what reads the plan."""

import pytest
from pydantic import ValidationError

from gtm.dns.answer_table.service_inputs import service_dns
from gtm.dns.publish.desired import PublicationInputs, desired_records
from gtm.incidents.figures import FleetTrafficSplits
from gtm.incidents.services import down_incidents
from gtm.model.document import DnsPublication, DnsZone, Routing
from gtm.model.ledger import OutOfRotation
from gtm.model.override import Action
from gtm.model.plan import Source, SourceKind
from gtm.model.report import LocalityHealth, ServiceReport
from gtm.model.rollout import RolloutRecord, RolloutStep, RolloutWave
from gtm.policy.analysis.rules import analyze
from gtm.routing.compute import compute_plan
from gtm.routing.explain import explain_service
from gtm.routing.guards.overrides import check_override
from gtm.routing.shares.rollout import split_subsets
from gtm.routing.simulation._diagnosis import immovable
from gtm.routing.simulation.scenarios import settle_ledgers, with_demand, with_drain, without_cluster
from gtm.xds.resource import ENDPOINT
from gtm.xds.snapshot import assemble_assignment, build_snapshot, check_snapshot, prepare_translation
from gtm.xds.translator.priorities import ServicePeers, serialised_localities
from tests.support.fleet_records import WEB
from tests.support.gateway_world import Fleet, service_document
from tests.support.gateway_world import route as gateway_route
from tests.unit.routing.worlds import (
    NOW,
    client_map_of_regions,
    cluster_source,
    facts,
    override,
    plan,
    route,
    shares,
    world,
)

ORDERS = {"europe": ["fra", "ams"], "america": ["nyc", "fra"]}
EUROPE, AMERICA, ELSEWHERE = (Source(SourceKind.CLIENTS, name) for name in (*ORDERS, "elsewhere"))
REGIONS = {"ams": "nl", "fra": "de", "nyc": "us"}


def fleet(orders=ORDERS, *, down=(), hosts=("web.example.com",), spec=None, **routing):
    spec = {"routing": {"orderByLocality": orders, **routing}, **(spec or {})}
    service, clients = (
        service_document("shop/web", hosts, spec=spec),
        client_map_of_regions(*ORDERS, "elsewhere"),
    )
    state = world(healthy={name: 0 if name in down else 10 for name in REGIONS}, regions=REGIONS)
    return state.evolve(documents=state.documents.update({clients.key: clients, service.key: service}))


def destinations(state, source):
    found = route(state, source)
    return [entry.cluster for entry in (*found.targets, *found.fallbacks)]


def findings(state, *documents):
    found = analyze([*state.documents.values(), *documents])
    return [(each.severity, f"{each}") for each in found if "site-orders" in each.rule]


@pytest.mark.parametrize("strategy", ["nearest", "spray", "zone", "istioLocality"])
def test_the_first_healthy_listed_site_serves_and_others_follow_the_strategy(strategy):
    state = fleet(strategy=strategy)
    assert (shares(state, EUROPE), destinations(state, EUROPE)) == ({"fra": 100}, ["fra", "ams"])
    assert destinations(state, AMERICA) == ["nyc", "fra"]
    assert route(state, ELSEWHERE) == route(fleet(None, strategy=strategy), ELSEWHERE)
    assert shares(fleet(down=["fra"], strategy=strategy), EUROPE) == {"ams": 100}


def test_two_orders_of_the_same_sites_do_not_share_a_route():
    state = fleet({"europe": ["fra", "ams", "nyc"], "america": ["nyc", "fra", "ams"]})
    assert (shares(state, EUROPE), shares(state, AMERICA)) == ({"fra": 100}, {"nyc": 100})


@pytest.mark.parametrize(
    ("all_down", "expected"), [("failOpen", {"fra": 100}), ("noData", {}), ({"addresses": ["192.0.2.9"]}, {})]
)
def test_all_down_applies_among_the_listed_sites_and_is_an_incident(all_down, expected):
    state = fleet(down=["fra", "ams"], allDown=all_down)
    assert (shares(state, EUROPE), shares(state, AMERICA)) == (expected, {"nyc": 100})
    (incident,) = down_incidents(state, compute_plan(state)[0])
    assert ("for some callers" if expected else "down for clients:europe") in incident.summary


@pytest.mark.parametrize(
    "routing",
    [
        {"strategy": "failover", "order": ["fra", "nyc"]},
        {"strategy": "weighted", "weights": {"fra": 1, "nyc": 0}},
    ],
)
def test_a_site_that_the_strategy_omits_serves_only_the_localities_that_list_it(routing):
    state = fleet({"europe": ["ams", "fra"]}, down=["fra", "nyc"], **routing)
    assert shares(state, EUROPE) == plan(state).public_routes["ams"].weights == {"ams": 100}
    for source in (ELSEWHERE, *map(cluster_source, REGIONS)):
        assert "ams" not in destinations(state, source)


def test_residency_and_single_active_outrank_an_order():
    assert destinations(fleet(policy={"residency": {"europe": ["nl", "us"]}}), EUROPE) == ["ams"]
    assert plan(fleet(singleActive="manual")) == plan(fleet(None, singleActive="manual"))
    assert "has no effect" in findings(fleet(singleActive="manual"))[0][1]


def test_a_rule_for_a_region_covers_its_callers():
    state = fleet({"de": ["nyc", "ams"]}, hosts=())
    assert destinations(state, cluster_source("fra")) == ["nyc", "ams"]
    assert shares(state, cluster_source("ams")) == {"ams": 100}


def test_a_gateway_that_the_plan_omits_does_not_serve_callers_whose_order_omits_it():
    routing = fleet({"de": ["nyc"]}).global_services()[WEB].spec.routing
    peers = ServicePeers(service_plan=None, locality_by_peer={}, routing=routing)
    localities = {name: each.spec.locality for name, each in fleet().clusters().items()}
    assert not serialised_localities(peers, "fra", localities)
    assert serialised_localities(peers, "ams", localities)


def test_a_gateway_has_one_route_for_its_callers_and_one_for_the_clients_that_reach_it():
    state = fleet(ORDERS | {"de": ["fra", "ams"]}, strategy="failover", order=["nyc", "fra", "ams"])
    assert destinations(state, cluster_source("fra")) == ["fra", "ams"]
    assert destinations(state, cluster_source("ams")) == ["nyc", "fra", "ams"]
    assert findings(state) == []
    lines = explain_service(state, compute_plan(state)[0], WEB)
    assert [line.text for line in lines if "public clients" in line.text] == [
        "public clients that reach ams go to ams 100 %; if all targets fail, fra",
        "public clients that reach fra go to fra 100 %, with no fallback until DNS moves them",
        "public clients that reach nyc go to nyc 100 %; if all targets fail, fra",
    ]
    assert list(plan(fleet({"europe": ["fra", "ams"], "de": ["fra", "ams"]})).public_routes) == ["ams"]
    assert not plan(fleet(hosts=())).public_routes


def test_updated_assignments_equal_new_ones_when_only_the_public_route_changes_or_goes():
    routes = {"shop/web": (gateway_route("fra", {"fra": 100}, ["ams"]),)}
    previous = None
    for orders, public in ((ORDERS, "fra"), (ORDERS, "ams"), (None, None), (ORDERS, "fra")):
        gateways = Fleet(
            domains=dict.fromkeys(REGIONS, "example"),
            services=(fleet(orders).global_services()[WEB],),
            exports={"shop/web": tuple(REGIONS)},
            routes=routes,
            public_routes={"shop/web": {"fra": gateway_route("fra", {public: 100})}} if public else {},
        )
        if previous is None or public != "ams":
            state = gateways.world()
        translation = prepare_translation(state, gateways.plan(), previous and previous.translation)
        previous = assemble_assignment(translation, "fra", previous)
        new = build_snapshot(state, gateways.plan(), "fra")
        assert dict(previous.snapshot.of(ENDPOINT)) == dict(new.of(ENDPOINT))
        assert len(new.of(ENDPOINT)) == (2 if orders else 1)
        assert check_snapshot(previous.snapshot) == []


@pytest.mark.parametrize(("in_fra", "expected"), [(["v1", "v2"], 30), (["v1"], 0), (["v2"], 100)])
def test_a_rollout_sends_no_public_client_to_a_subset_that_only_callers_can_reach(in_fra, expected):
    waves, steps = (RolloutWave(clusters=("fra",)),), (RolloutStep(weight=30),)
    rollout = RolloutRecord(name="r", run_id="1", old_subset="v1", new_subset="v2", waves=waves, steps=steps)
    reports = {
        name: ServiceReport(localities=tuple(LocalityHealth(total=1, healthy=1, subset=s) for s in subsets))
        for name, subsets in (("fra", in_fra), ("ams", ["v1", "v2"]))
    }
    routes = (gateway_route("fra", {"fra": 50, "ams": 50}), gateway_route("fra", {"fra": 100}))
    assert split_subsets(rollout, routes, reports).weights == {"fra": expected}


def test_orders_that_would_restrict_the_callers_of_a_public_tcp_port_are_rejected():
    tcp = {"ports": [{"name": "db", "port": 5432, "protocol": "TCP"}]}
    ((severity, text),) = findings(fleet(spec=tcp))
    assert severity == "error"
    assert "the callers in fra share TCP port 5432 with public clients, so they could use only fra" in text
    assert [level for level, _ in findings(fleet({"de": ["nyc"]}, spec=tcp))] == ["error"]
    assert findings(fleet({"europe": ["fra", "ams"], "america": ["ams", "fra"]}, spec=tcp)) == []
    assert findings(fleet(spec=tcp, hosts=())) == []


@pytest.mark.parametrize(
    "routing", [{}, {"strategy": "spray"}, {"strategy": "weighted", "weights": dict.fromkeys(REGIONS, 1)}]
)
def test_load_spills_only_from_a_full_site_and_only_to_listed_ones(routing):
    def under(rps, orders=ORDERS):
        capacity = {"requestsPerSecondPerEndpoint": 10, "targetUtilisation": 1}
        state = fleet(orders, spec={"capacity": capacity}, **routing)
        return shares(
            with_demand(state, {"shop/web": {"clients:europe": rps, "clients:elsewhere": 3}}), EUROPE
        )

    assert under(80) == under(80, {"europe": ["fra", "ams", "nyc"]}) == {"fra": 100}
    assert under(160)["ams"] == pytest.approx(38, abs=2)
    assert under(280).keys() == {"fra", "ams"}


def test_a_site_waits_for_failback_only_for_the_localities_that_have_another():
    out = {"fra/public": OutOfRotation(at=NOW - 500, reason="no-healthy-endpoints")}
    state = fleet({"europe": ["fra", "ams"], "america": ["fra"]}, failback="manual")
    state = settle_ledgers(state.evolve(service_ledgers=facts(out=out)))
    assert (shares(state, EUROPE), shares(state, AMERICA)) == ({"ams": 100}, {"fra": 100})
    assert route(state, AMERICA).outcome is None


def test_a_drain_follows_the_order_and_may_not_take_a_localitys_last_site():
    assert shares(with_drain(fleet(), "fra"), EUROPE) == {"ams": 100}
    drain = override(Action.DRAIN, "ams")["x"]
    assert check_override(fleet(), drain) == []
    (rejection,) = check_override(fleet({"europe": ["ams"]}), drain)
    assert "removes the last cluster in rotation for clients:europe" in rejection


def test_forecasts_and_explanations_follow_the_order():
    state = fleet()
    assert shares(without_cluster(state, "fra"), EUROPE) == {"ams": 100}
    assert immovable(plan(state), "fra", ["fra"]) is None
    assert "orderByLocality" in immovable(plan(state), "fra", ["fra", "ams"]).reason
    whole = compute_plan(state)[0]
    texts = {line.step: line.text for line in explain_service(state, whole, WEB, EUROPE)}
    assert texts["order"] == "fra, then ams (orderByLocality of europe)"
    assert "orderByLocality of europe" in texts["excluded"]
    assert [
        each.source for each in FleetTrafficSplits(state, whole).routes_preferring("shop/web", "nyc")
    ] == [AMERICA]


@pytest.mark.parametrize(
    ("orders", "spec", "message"),
    [
        ({"europe": []}, {}, r"orderByLocality\[europe\]: is empty"),
        ({"europe": ["fra", "ams", "fra"]}, {}, "fra is listed twice"),
        (ORDERS, {"boundTo": "fra"}, "routing.orderByLocality names another cluster"),
    ],
)
def test_an_order_that_cannot_hold_is_invalid(orders, spec, message):
    with pytest.raises(ValidationError, match=message):
        fleet(orders, spec=spec)


def test_an_unknown_name_or_a_headless_service_is_an_error_with_a_hint():
    targets = {"ports": [], "targets": [{"cluster": "fra", "address": "192.0.2.1"}]}
    for state, texts in (
        (fleet({"eurpoe": ["fra"]}), ("no client locality or region named eurpoe", "did you mean europe?")),
        (fleet({"europe": ["fraa"]}), ("no Cluster named fraa", "did you mean fra?")),
        (fleet({"de": ["fra"]}, hosts=(), spec={"headless": True}), ("headless", "the same endpoints")),
        (fleet({"europe": ["ams"]}, spec=targets), ("the service has no target in ams", "fra")),
    ):
        ((severity, text),) = findings(state)
        assert (severity, [part in text for part in texts]) == ("error", [True, True])


@pytest.mark.parametrize(("choice", "severity"), [({}, "error"), ({"clientLocality": "europe"}, "warning")])
def test_a_provider_or_secondary_needs_a_chosen_locality(choice, severity):
    state, metadata = fleet(hosts=["web.example.com"]), {"name": "example"}
    spec = {"zone": "example.com", "owner": "gtm", "dnsEndpoint": {"folder": "/dns"}, **choice}
    publication = DnsPublication.model_validate({"metadata": metadata, "spec": spec})
    soa = {"mname": "ns.example.net", "rname": "hostmaster.example.com"}
    transfer = {"allow": [{"address": "192.0.2.53"}], **choice}
    spec = {"origin": "example.com", "soa": soa, "ns": ["ns.example.net"], "transfer": transfer}
    for copy in (publication, DnsZone.model_validate({"metadata": metadata, "spec": spec})):
        assert [level for level, text in findings(state, copy) if "all clients" in text] == [severity]
    default = {"defaultRouting": Routing(order_by_locality=ORDERS), "clusterHosts": True}
    for other, fields in ((fleet(None), default), (fleet(hosts=()), {"clusterHosts": True})):
        discovering = DnsZone.model_validate({"metadata": metadata, "spec": spec | fields})
        assert [level for level, _ in findings(other, discovering)] == [severity]
    services = service_dns(state.global_services().values())
    inputs = PublicationInputs(
        plan=compute_plan(state)[0], services=services, client_map=state.client_map().spec
    )
    (finding,) = desired_records(publication.spec, inputs).findings
    assert finding.endswith(f"all clients get the answers of {choice.get('clientLocality', 'elsewhere')}")
