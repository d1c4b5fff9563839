# SPDX-License-Identifier: Apache-2.0
"""What DNS answers and what operators see when a site lacks one host's certificate."""

import dataclasses
from collections import Counter
from io import StringIO
from ipaddress import ip_address

import dns.message
import pytest
from msgspec.structs import replace
from rich.console import Console

from gtm.cli.commands.inspect.status import _print_certificates
from gtm.control.diagnostics.doctor import DoctorInput, find_risks
from gtm.control.diagnostics.rate_limits import rate_limit_problems
from gtm.control.preview.answers import compare_answers
from gtm.control.preview.plans import plan_change
from gtm.control.safety.assessment import assess
from gtm.control.safety.change import Change, Origin
from gtm.control.views.client_answer import client_answer
from gtm.dns.answer import answer
from gtm.dns.answer_table.service_inputs import service_dns
from gtm.dns.protocol.message import RRType
from gtm.dns.protocol.name import name_from_text
from gtm.dns.publish.desired import PublicationInputs, desired_records
from gtm.dns.table import compile_table
from gtm.dns.tools.trace import TraceInputs, trace
from gtm.dns.zone import parse_zone
from gtm.drill.forecast import forecast
from gtm.drill.safety_checks import check_drill
from gtm.health.target_checks import service_checks
from gtm.incidents.compute import compute_incidents
from gtm.incidents.facts import LocalProcessHealth
from gtm.incidents.host_certificates import certificate_rows
from gtm.manager.planning.cycle import Cycle, affects_data_planes, next_cycle
from gtm.model.certificate_report import CertificateReport, CertificateStatus, HostCertificateState
from gtm.model.document import ClientMap, DnsPublicationSpec, DnsZone, DrillPlanSpec, GlobalService, Servers
from gtm.model.ledger import OutOfRotation, ServiceLedger
from gtm.model.override import Action, Override
from gtm.model.persistent_map import Map
from gtm.model.report import ClusterProfile, Gateway, GatewayPorts, ServersReport
from gtm.model.vote import WitnessHeartbeat
from gtm.model.world import World
from gtm.recovery.plans.readiness.sites import forecast_loss
from gtm.routing.compute import compute_plan, replan
from gtm.routing.explain import explain_service
from gtm.routing.guards.override_effects import plan_override
from gtm.routing.guards.override_holds import override_holds
from gtm.routing.simulation.certificates import missing_at_standby
from gtm.routing.simulation.impact import forecast_baseline
from gtm.routing.simulation.loss_verdict import LossVerdict
from gtm.routing.simulation.losses import apply_loss
from tests.support.fleet_records import WEB, cluster_document, report

SHOP, BLOG, NEW = (f"{name}.example.com" for name in ("shop", "blog", "new"))
ADDRESSES = {"eu": "192.0.2.1", "us": "192.0.2.2", "ap": "192.0.2.3"}
SITES = {address: site for site, address in ADDRESSES.items()}
CLIENT, NOW_S = ip_address("198.51.100.1"), 1_800_000_000.0
ZONE = parse_zone("@ 60 SOA ns.test. admin.test. 1 60 60 60 60\n@ 60 NS ns.test.\n", "example.com")
FAILOVER = {"strategy": "failover", "order": ["eu", "us", "ap"]}
WEIGHTED = {"strategy": "weighted", "weights": {"eu": 60, "us": 30, "ap": 10}}

VALID = HostCertificateState(status=CertificateStatus.VALID, until_s=NOW_S + 86400, is_acme=True)
EXPIRED = HostCertificateState(status=CertificateStatus.EXPIRED, until_s=NOW_S - 60, is_late=True)
MISSING = HostCertificateState(status=CertificateStatus.MISSING, is_acme=True)
OTHER_NAME = HostCertificateState(status=CertificateStatus.NOT_CONFIGURED)
UNNAMED = HostCertificateState(status=CertificateStatus.MISSING, is_late=True)
"""A Gateway's listener matches every host, and its Secret is for other names."""
EXTERNAL = HostCertificateState(status=CertificateStatus.EXTERNAL)


def fleet(routing=FAILOVER, hosts=(SHOP, BLOG), gateways=None, spec=None, **states):
    """Return three healthy sites. `states` has SHOP's certificate, a whole report, or None for no report."""
    spec = {"hosts": hosts, "ports": [{"name": "http", "port": 80}], "routing": routing, **(spec or {})}
    service = GlobalService.model_validate({"metadata": {"namespace": "shop", "name": "web"}, "spec": spec})
    soa = {"mname": "ns.test", "rname": "admin.test"}
    zone = {"metadata": {"name": "example"}, "spec": {"origin": "example.com", "soa": soa, "ns": ["ns.test"]}}
    documents = [service, DnsZone.model_validate(zone), *(cluster_document(site, site) for site in ADDRESSES)]
    profiles, reports = {}, {}
    for site, address in ADDRESSES.items():
        gateway = Gateway(
            name=f"{site}-gw-1", addresses=(address,), ports=GatewayPorts(15443, 443), public_https="always"
        )
        profiles[site] = ClusterProfile(gateways=(replace(gateway, **(gateways or {}).get(site, {})),))
        if (state := states.get(site, VALID)) is not None:
            own = state if isinstance(state, dict) else {SHOP: state, BLOG: VALID}
            reports[site] = CertificateReport(hosts=own)
    return World(
        documents=Map({each.key: each for each in documents}),
        heartbeats=Map({site: WitnessHeartbeat(instance=site, sequence=1, round=1) for site in ADDRESSES}),
        profiles=Map(profiles),
        services=Map({WEB: Map({site: report(site) for site in ADDRESSES})}),
        certificates=Map(reports),
    )


def table_of(world, plan=None, previous=None, zone=ZONE):
    services = service_dns(world.global_services().values())
    return compile_table([zone], plan or compute_plan(world)[0], services=services, previous=previous)


def answers(table, host):
    """Return each site's share of 100 responses."""
    query = dns.message.make_query(host, "A").to_wire()
    responses = Counter(answer(query, CLIENT, table, draw=draw) for draw in range(100))
    shares = Counter()
    for wire, count in responses.items():
        shares[SITES[dns.message.from_wire(wire).answer[0][0].address]] += count
    return dict(shares)


def drained(world, site):
    drain = Override(cluster=site, action=Action.DRAIN, owner="ann", reason="", created_at=0.0, step=1.0)
    return world.evolve(overrides=Map({"drain": drain}))


def with_client_localities(world):
    localities = [
        {"name": site, "locality": {"region": site}, "cidrs": [f"10.{number}.0.0/16"]}
        for number, site in enumerate(("eu", "us"))
    ]
    spec = {"localities": localities, "default": "us"}
    client_map = ClientMap.model_validate({"metadata": {"name": "default"}, "spec": spec})
    return world.evolve(documents=world.documents.set(client_map.key, client_map))


PLAIN = {"us": {"public_https": "never"}}
REDIRECTED = fleet(WEIGHTED, gateways=PLAIN, eu=replace(VALID, is_redirected=True), us=None, ap=MISSING)
CASES = {
    "plain site beside a redirect": (REDIRECTED, {"eu": 100}),
    "new": (fleet(eu=MISSING), {"us": 100}),
    "expired": (fleet(eu=EXPIRED), {"us": 100}),
    "two sites": (fleet(eu=EXPIRED, us=MISSING), {"ap": 100}),
    "every site": (fleet(eu=EXPIRED, us=EXPIRED, ap=EXPIRED), {"eu": 100}),
    "weighted": (fleet(WEIGHTED, eu=MISSING), {"us": 75, "ap": 25}),
    "another name": (fleet(eu=OTHER_NAME), {"us": 100}),
    "another name beside 0.9.0": (fleet(eu=OTHER_NAME, us=None, ap=None), {"eu": 100}),
    "unnamed": (fleet(eu=UNNAMED), {"us": 100}),
    "unnamed beside 0.9.0": (fleet(eu=UNNAMED, us=None, ap=UNNAMED), {"eu": 100}),
    "no Secret beside 0.9.0": (fleet(eu=replace(UNNAMED, error="404"), us=None, ap=None), {"us": 100}),
    "0.9.0 stays": (fleet(eu=None), {"eu": 100}),
    "0.9.0 takes over": (fleet(eu=MISSING, us=None), {"us": 100}),
    "not yet reported": (fleet(eu=MISSING, us={}, ap={}), {"eu": 100}),
    "passthrough": (fleet(eu=EXTERNAL), {"eu": 100}),
    "plain site": (fleet(WEIGHTED, gateways=PLAIN, eu=MISSING, us=None), {"us": 30, "ap": 70}),
    "plain host": (fleet(gateways={"eu": {"public_https": "own-certificate"}}, eu=OTHER_NAME), {"eu": 100}),
    "own ingress": (fleet(gateways={"eu": {"connect_only": True}}, eu=MISSING), {"eu": 100}),
    "forbidden": (fleet(FAILOVER | {"policy": {"forbiddenClusters": ["us", "ap"]}}, eu=MISSING), {"eu": 100}),
    "drained": (drained(fleet(eu=MISSING, ap=MISSING), "us"), {"eu": 100}),
}


@pytest.mark.parametrize(("world", "expected"), CASES.values(), ids=CASES)
def test_a_site_leaves_only_the_answers_of_the_affected_host(world, expected):
    table, unaware = table_of(world), world.evolve(certificates=Map())
    assert answers(table, SHOP) == expected
    assert answers(table, BLOG) == answers(table_of(unaware), BLOG)
    assert compute_plan(world)[1] == compute_plan(unaware)[1]


def test_a_single_active_service_does_not_move():
    world = fleet({"singleActive": "manual"}, eu=MISSING)
    assert compute_plan(world)[0] == compute_plan(world.evolve(certificates=Map()))[0]


def test_the_plan_is_that_of_an_older_planner_while_one_runs():
    world = fleet(eu=MISSING)
    old = WitnessHeartbeat(instance="m", sequence=1, round=1, roles=("manager",), version="0.9.0")
    assert answers(table_of(world.evolve(heartbeats=world.heartbeats.set("m", old))), SHOP) == {"eu": 100}


@pytest.mark.parametrize(("in_us", "expected"), [(MISSING, "eu"), (VALID, "us")])
def test_a_new_host_changes_no_other_answer_pages_nobody_and_is_not_held(in_us, expected):
    states = {site: {SHOP: VALID, BLOG: VALID, NEW: in_us if site == "us" else MISSING} for site in ADDRESSES}
    before, after = fleet(**states), fleet(hosts=(NEW, SHOP, BLOG), **states)
    table = table_of(after)
    assert [answers(table, host) for host in (NEW, SHOP, BLOG)] == [{expected: 100}, {"eu": 100}, {"eu": 100}]
    changes = compare_answers(plan_change(before, after, None))
    assert changes.losses + changes.outages + changes.removed == []
    assert compare_answers(plan_change(after, before, None)).removed
    assert incidents(after) == {}


@pytest.mark.parametrize("alias", ["", f"www 60 ALIAS {SHOP}.\n"])
def test_incremental_plans_and_tables_follow_each_report(alias):
    zone = parse_zone(
        f"@ 60 SOA ns.test. admin.test. 1 60 60 60 60\n@ 60 NS ns.test.\n{alias}", "example.com"
    )
    world = fleet()
    cycle = next_cycle(Cycle(), world)
    table = table_of(world, cycle.plan, zone=zone)
    steps = {"eu": MISSING}, {"eu": MISSING, "us": {}}, {"eu": EXPIRED, "us": None}, {}
    for states, expected in zip(steps, ("us", "ap", "us", "eu"), strict=True):
        world = world.evolve(certificates=fleet(**states).certificates)
        previous, cycle = cycle, next_cycle(cycle, world)
        table = table_of(world, cycle.plan, table, zone)
        assert affects_data_planes(previous, cycle)
        assert cycle.plan_digest == compute_plan(world)[0].digest()
        assert table.digest == table_of(world, zone=zone).digest
        assert answers(table, SHOP) == {expected: 100}


@pytest.mark.parametrize(("clusters", "expected"), [([], "us"), (["eu", "ap"], "ap"), (["eu"], "eu")])
def test_a_published_zone_follows_the_rule_within_its_clusters(clusters, expected):
    spec = DnsPublicationSpec.model_validate(
        {"zone": "example.com", "clusters": clusters, "owner": "test", "dnsEndpoint": {"folder": "/x"}}
    )
    names = desired_records(spec, PublicationInputs(plan=compute_plan(fleet(eu=MISSING))[0])).names
    published = [names[name_from_text(host + ".")].rrsets[RRType.A].rdatas for host in (SHOP, BLOG)]
    assert published == [(ip_address(ADDRESSES[site]).packed,) for site in (expected, "eu")]


def test_every_explanation_has_the_same_sentence():
    world = fleet(eu=EXPIRED)
    plan, table = compute_plan(world)[0], table_of(world)
    sentence = f"eu has no valid certificate for {SHOP}, so DNS omits it for that host"
    assert sentence in [line.text for line in explain_service(world, plan, WEB)]
    traced = trace(table, SHOP, "A", CLIENT, TraceInputs(plan=plan))
    assert sentence in traced.steps
    assert traced.shares[0].because == f"us is the first fallback that has the certificate for {SHOP}"
    assert sentence not in trace(table, BLOG, "A", CLIENT, TraceInputs(plan=plan)).steps
    planned = client_answer(world, plan, WEB, CLIENT, None, None)
    assert sentence in planned.notes
    assert planned.answers[0].records == [ADDRESSES["us"]]


def test_witnesses_verify_no_host_at_the_gateways_so_one_host_removes_no_other():
    world = fleet(spec={"healthCheck": {"protocol": "HTTPS"}}, eu=MISSING)
    assert list(service_checks(world, world.global_services()[WEB])) == []


def incidents(world, now_s=NOW_S):
    found = compute_incidents(world, compute_plan(world)[0], LocalProcessHealth(unix_time_s=now_s))
    return {each.id: each for each in found if each.kind in ("host-certificate-missing", "renewal-failing")}


def test_an_incident_is_critical_only_while_clients_get_the_site():
    assert incidents(fleet(eu=EXPIRED))["host-certificate-missing/eu"].severity == "warning"
    assert incidents(REDIRECTED).keys() == {"host-certificate-missing/us"}
    everywhere = incidents(fleet(eu=EXPIRED, us=EXPIRED, ap=EXPIRED))
    assert [each.clusters for each in everywhere.values() if each.severity == "critical"] == [("eu",)]


def test_the_incident_names_the_failback_that_would_give_clients_a_certificate():
    world = fleet(FAILOVER | {"failback": "manual"}, us=EXPIRED, ap=EXPIRED)
    paths = ("eu/public", "eu/ingress")
    ledger = ServiceLedger(
        out=dict.fromkeys(paths, OutOfRotation(at=1.0, reason="unhealthy")),
        returned=dict.fromkeys(paths, 2.0),
    )
    incident = incidents(world.evolve(service_ledgers=Map({WEB: ledger})))["host-certificate-missing/us"]
    assert incident.severity == "critical"
    assert "`gtm failback shop/web --cluster eu`" in incident.reaction


def test_a_host_that_no_secret_names_may_be_for_plain_http_and_pages_nobody():
    world = fleet(**dict.fromkeys(ADDRESSES, UNNAMED))
    assert incidents(world) == {}
    assert len(certificate_rows(world, compute_plan(world)[0], NOW_S)) == len(ADDRESSES)
    assert incidents(fleet(eu=UNNAMED)).keys() == {"host-certificate-missing/eu"}


def test_a_failing_renewal_opens_an_incident_and_the_text_of_the_ca_stays_text():
    failing = replace(VALID, is_late=True, error="[red]run `rm`\n\x1b[2J", next_attempt_s=NOW_S + 120)
    world = fleet(eu=failing, us=MISSING)
    assert answers(table_of(world), SHOP) == {"eu": 100}
    ((name, incident),) = incidents(world).items()
    assert name == "renewal-failing/eu"
    assert incident.summary.endswith(r"has not been renewed: [red]run 'rm'\n\u001b[2J")
    console = Console(file=StringIO(), width=300)
    _print_certificates(certificate_rows(world, compute_plan(world)[0], NOW_S), console)
    _, first, second = console.file.getvalue().splitlines()
    assert r"[red]run `rm`\n\u001b[2J; next attempt at 2027-01-15 08:02 UTC" in first
    assert f"us has no certificate for {SHOP}" in second


def test_an_expiry_that_passes_while_the_agent_is_silent_opens_an_incident():
    world = fleet()
    silent = world.evolve(heartbeats=world.heartbeats.delete("eu"))
    assert incidents(silent) == incidents(world, VALID.until_s + 1) == {}
    (incident,) = incidents(silent, VALID.until_s + 1).values()
    assert (incident.severity, incident.clusters) == ("critical", ("eu",))


@pytest.mark.parametrize("state", [VALID, replace(VALID, is_late=True)])
def test_an_expiry_that_a_running_agent_does_not_report_is_critical(state):
    """An agent keeps its previous report after a restart, until it has an assignment and its certificates."""
    found = incidents(fleet(eu=state), VALID.until_s + 120)
    assert "renewal-failing/eu" not in found
    incident = found["host-certificate-missing/eu"]
    assert incident.severity == "critical"
    assert "expired at" in incident.summary
    assert "`gtm drain eu`" in incident.reaction


def loss_verdict(world):
    planned = replan(None, world)
    loss = apply_loss(world, planned, ["eu"], LossVerdict())
    outlook, _ = forecast_loss(
        forecast_baseline(world, planned.plan), world, loss, (), ["eu"], is_current=True
    )
    return outlook.verdict


def is_drill_rejected(world):
    method = [{"name": "drain", "provider": {"fault": "drain", "cluster": "eu"}}]
    drill = DrillPlanSpec.model_validate({"title": "drain", "method": method})
    return any("certificate" in each for each in check_drill(world, drill, forecast(world, drill)))


@pytest.mark.parametrize(
    ("states", "result"),
    [
        ({"us": MISSING}, "capacity-unknown"),
        ({"us": MISSING, "ap": EXPIRED}, "failing"),
        ({"us": replace(VALID, is_late=True)}, "caveat"),
        (dict.fromkeys(ADDRESSES, EXPIRED), "failing"),
        (dict.fromkeys(ADDRESSES, MISSING), "capacity-unknown"),
        ({"gateways": PLAIN, "us": None}, "failing"),
        ({"gateways": PLAIN, "us": OTHER_NAME}, "failing"),
        ({"hosts": (SHOP,), "gateways": PLAIN, "eu": EXTERNAL, "us": None}, "capacity-unknown"),
    ],
)
def test_whatif_and_drills_need_a_standby_with_the_certificate(states, result):
    world = fleet(**states)
    assert loss_verdict(world).result == result
    assert is_drill_rejected(world) == (result == "failing")


@pytest.mark.parametrize(("state", "gateways"), [(MISSING, None), (None, PLAIN), (OTHER_NAME, PLAIN)])
def test_the_standby_of_a_single_active_service_needs_its_certificate(state, gateways):
    world = fleet({"singleActive": "manual"}, (SHOP,), gateways, us=state)
    assert missing_at_standby(world, [str(WEB)], "us") == [f"us has no certificate for {SHOP}"]
    assert missing_at_standby(world, [str(WEB)], "ap") == []


@pytest.mark.parametrize(
    ("issued_days_ago", "waiting", "is_lets_encrypt", "hours"),
    [(1, 1, True, 34), (1, 2, True, 68), (8, 2, True, None), (1, 0, True, None), (1, 2, False, None)],
)
def test_doctor_predicts_the_wait_of_a_sixth_site(issued_days_ago, waiting, is_lets_encrypt, hours):
    states = [replace(VALID, from_s=NOW_S - issued_days_ago * 86400)] * 5 + [MISSING] * waiting
    reports = {
        f"s{number}": CertificateReport(hosts={SHOP: state}, uses_lets_encrypt=is_lets_encrypt)
        for number, state in enumerate(states)
    }
    problems = rate_limit_problems(World(certificates=Map(reports)), NOW_S)
    assert [f"wait {hours} hours" in each.message for each in problems] == ([True] if hours else [])


@pytest.mark.parametrize(
    ("states", "is_held"),
    [
        ({"us": MISSING, "ap": MISSING}, True),
        ({"us": MISSING}, False),
        (dict.fromkeys(ADDRESSES, EXPIRED), False),
        ({"gateways": PLAIN, "us": None}, True),
        ({"gateways": PLAIN, "us": OTHER_NAME}, True),
        ({"gateways": PLAIN, "us": None, "eu": EXPIRED, "ap": EXPIRED, "hosts": (SHOP,)}, False),
        ({"gateways": PLAIN, "us": None, "eu": EXTERNAL, "hosts": (SHOP,)}, False),
    ],
)
def test_the_drain_of_the_last_site_with_the_certificate_is_held(states, is_held):
    world = fleet(**states)
    holds = override_holds(plan_override(world, drained(world, "eu").overrides["drain"]))
    assert [f"clients of {SHOP} to us" in hold.message for hold in holds] == ([True] if is_held else [])


@pytest.mark.parametrize(("standby", "is_failing"), [("us", True), ("ap", False)])
def test_drains_whatif_and_drills_agree_on_a_plain_http_site_with_clients_of_its_own(standby, is_failing):
    orders = {"eu": ["eu", standby], "us": ["us", "ap"]}
    world = with_client_localities(fleet(FAILOVER | {"orderByLocality": orders}, gateways=PLAIN, us=None))
    holds = list(override_holds(plan_override(world, drained(world, "eu").overrides["drain"])))
    verdicts = bool(holds), loss_verdict(world).result == "failing", is_drill_rejected(world)
    assert verdicts == (is_failing,) * 3


REJECTED = replace(MISSING, error="the CA rejected the order")
ONLY_EU = {
    "failed orders": {"us": REJECTED, "ap": REJECTED},
    "no acme": {"gateways": dict.fromkeys(("us", "ap"), PLAIN["us"]), "us": None, "ap": None},
    "other names": {"us": OTHER_NAME, "ap": OTHER_NAME},
}


def servers(*sites, drained=()):
    endpoints = [
        {"cluster": site, "address": ADDRESSES[site], "port": 9000, "drained": site in drained}
        for site in sites
    ]
    metadata = {"namespace": "shop", "name": "web"}
    return Servers.model_validate({"metadata": metadata, "spec": {"endpoints": endpoints}})


def with_servers(world):
    resource = servers(*ADDRESSES)
    reports = {site: replace(report(site, 1, 1), servers=ServersReport(digest="d")) for site in ADDRESSES}
    return world.evolve(
        documents=world.documents.set(resource.key, resource), services=Map({WEB: Map(reports)})
    )


def writing(*documents):
    return Change(origin=Origin.APPLY, documents=documents)


def routed(routing, hosts=(SHOP,)):
    return fleet(routing, hosts).global_services()[WEB]


def eu_in_state(state):
    cluster = cluster_document("eu", "eu")
    return cluster.model_copy(update={"spec": cluster.spec.model_copy(update={"state": state})})


WITHOUT_EU = FAILOVER | {"policy": {"forbiddenClusters": ["eu"]}}
CHANGES = {
    "server remove": writing(servers("us", "ap")),
    "server drain": writing(servers(*ADDRESSES, drained=["eu"])),
    "forbidden": writing(routed(WITHOUT_EU)),
    "leaving": writing(eu_in_state("leaving")),
    "cluster deleted": Change(origin=Origin.DELETE, deletions=[cluster_document("eu", "eu").key]),
}


def certificate_holds(world, change):
    holds = assess(world, change).holds
    assert "unchecked" not in {hold.kind for hold in holds}
    return [f"{hold.kind}: {hold.message}" for hold in holds if "certificate" in hold.message]


HELD = f"outage: shop/web: DNS would send clients of {SHOP} to us, without a valid certificate"


@pytest.mark.parametrize("states", ONLY_EU.values(), ids=ONLY_EU)
@pytest.mark.parametrize("change", CHANGES.values(), ids=CHANGES)
def test_every_change_that_takes_clients_from_the_only_certificate_is_held(change, states):
    assert certificate_holds(with_servers(fleet(hosts=(SHOP,), **states)), change) == [HELD]


@pytest.mark.parametrize(
    "states",
    [
        {"us": REJECTED},
        dict.fromkeys(ADDRESSES, MISSING),
        dict.fromkeys(ADDRESSES, OTHER_NAME),
        dict.fromkeys(ADDRESSES, EXPIRED),
    ],
    ids=["ap has it", "new host", "plain host", "failing already"],
)
@pytest.mark.parametrize("change", CHANGES.values(), ids=CHANGES)
def test_a_change_that_breaks_no_https_client_is_not_held(change, states):
    assert certificate_holds(with_servers(fleet(hosts=(SHOP,), **states)), change) == []


def test_removing_a_standby_is_not_held():
    world = with_servers(fleet(hosts=(SHOP,), **ONLY_EU["failed orders"]))
    assert not assess(world, writing(servers("eu", "ap"))).holds


def test_residency_that_keeps_clients_from_the_only_certificate_is_held():
    world = with_client_localities(fleet(hosts=(SHOP,), **ONLY_EU["failed orders"]))
    policy = {"residency": {"us": ["us"]}}
    assert certificate_holds(world, writing(routed(FAILOVER | {"policy": policy}))) == [HELD]


def test_a_first_share_for_a_plain_http_site_is_held():
    world = fleet(hosts=(SHOP,), **ONLY_EU["no acme"])
    weighted = routed({"strategy": "weighted", "weights": {"eu": 50, "us": 50}})
    assert certificate_holds(world, writing(weighted)) == [HELD]


def test_a_host_that_moves_to_a_service_at_a_site_without_its_certificate_is_held():
    world = fleet(us=OTHER_NAME)

    def other(*hosts):
        service = routed(FAILOVER, hosts)
        return service.model_copy(update={"metadata": service.metadata.model_copy(update={"name": "pay"})})

    world = world.evolve(
        documents=world.documents.set(other(NEW).key, other(NEW)),
        services=world.services.set(other(NEW).service, Map({"us": report("us")})),
    )
    change = writing(routed(FAILOVER, (BLOG,)), other(NEW, SHOP))
    assert certificate_holds(world, change) == [HELD.replace("shop/web", "shop/pay")]


def without_service_in(world, site):
    """The site's agent then reports no service, but keeps its certificate while that is fresh."""
    return world.evolve(services=Map({WEB: world.services[WEB].delete(site)}))


def test_a_waiting_change_stays_held_while_the_site_with_the_certificate_is_out():
    world = fleet(hosts=(SHOP,), **ONLY_EU["failed orders"])
    change = Change(origin=Origin.APPLY, documents=[routed(WITHOUT_EU)], earlier_holds=())
    waiting = dataclasses.replace(change, earlier_holds=assess(world, change).stored_holds)
    assert certificate_holds(without_service_in(world, "eu"), waiting) == [HELD]
    assert certificate_holds(fleet(hosts=(SHOP,)), waiting) == []


RECENT = replace(VALID, from_s=NOW_S - 3605)


@pytest.mark.parametrize(
    "states",
    [
        *({"eu": replace(RECENT, is_acme=False), **each} for each in ONLY_EU.values()),
        {"us": MISSING, "ap": MISSING},
        {"eu": replace(RECENT, is_redirected=True), "us": MISSING, "ap": MISSING},
    ],
)
@pytest.mark.parametrize("take_out", [without_service_in, drained])
def test_clients_that_lose_https_open_a_critical_incident_at_once(take_out, states):
    world = take_out(fleet(hosts=(SHOP,), **states), "eu")
    critical = [name for name, each in incidents(world).items() if each.severity == "critical"]
    assert critical == ["host-certificate-missing/us"]
    plan = compute_plan(world)[0]
    assert ("us", True) in [(row.cluster, row.has_clients) for row in certificate_rows(world, plan, NOW_S)]
    sentence = f"us has no certificate for {SHOP}, but DNS sends the host's clients there"
    assert sentence in [line.text for line in explain_service(world, plan, WEB)]
    assert sentence in client_answer(world, plan, WEB, CLIENT, None, None).notes


@pytest.mark.parametrize("pending", [MISSING, replace(MISSING, is_acme=False, error="no such Secret")])
@pytest.mark.parametrize("routing", [FAILOVER, WEIGHTED, WITHOUT_EU])
@pytest.mark.parametrize("first", [None, *ADDRESSES])
def test_certificates_that_arrive_seconds_apart_page_nobody(first, routing, pending):
    states = {site: RECENT if site == first else pending for site in ADDRESSES}
    assert incidents(fleet(routing, (SHOP,), **states)) == {}


@pytest.mark.parametrize("routing", [WEIGHTED, {"strategy": "failover", "order": ["us", "eu", "ap"]}])
def test_a_plain_http_site_with_its_own_clients_pages_nobody(routing):
    assert incidents(fleet(routing, gateways=PLAIN, us=None)) == {}


@pytest.mark.parametrize("states", [{"gateways": PLAIN, "us": None}, {"us": MISSING, "ap": MISSING}])
def test_a_wildcard_at_a_site_that_does_not_run_the_service_pages_nobody(states):
    world = fleet(hosts=(SHOP,), eu=replace(VALID, is_acme=False, is_by_wildcard=True), **states)
    assert incidents(without_service_in(world, "eu")) == {}
    assert incidents(drained(world, "eu"))["host-certificate-missing/us"].severity == "critical"


def doctor(world):
    risks = find_risks(DoctorInput(world=world, now_s=NOW_S, heartbeat_s=1.0))
    return [risk.message for risk in risks if SHOP in risk.message and "certificate" in risk.message]


@pytest.mark.parametrize("states", ONLY_EU.values(), ids=ONLY_EU)
def test_doctor_reports_a_standby_without_the_certificate(states):
    expected = f"without eu, HTTPS clients would fail: us has no certificate for {SHOP}"
    assert doctor(fleet(hosts=(SHOP,), **states)) == [expected]
    assert doctor(fleet(hosts=(SHOP,), us=REJECTED)) == []


@pytest.mark.parametrize(
    ("state", "is_reported"),
    [(REJECTED, True), (replace(MISSING, is_late=True), True), (MISSING, False), (UNNAMED, False)],
)
@pytest.mark.parametrize("ap_runs_it", [True, False])
def test_a_host_without_any_certificate_is_a_caveat_and_a_risk(ap_runs_it, state, is_reported):
    world = fleet(**dict.fromkeys(ADDRESSES, state))
    world = world if ap_runs_it else without_service_in(world, "ap")
    sentence = f"no site of shop/web has a certificate for {SHOP}, so its HTTPS clients fail already"
    verdict = loss_verdict(world)
    assert verdict.result == ("caveat" if is_reported else "capacity-unknown")
    assert (verdict.summary == sentence) == is_reported
    assert doctor(world) == ([sentence] if is_reported else [])
