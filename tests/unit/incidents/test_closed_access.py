# SPDX-License-Identifier: Apache-2.0
"""Denied calls open an incident only for a default that explains them, and never a second one."""

from pathlib import Path

import pytest

from gtm.control.writes.findings import gateway_use_of
from gtm.incidents import _closed_access
from gtm.incidents._closed_access import DENIALS_BY_CAUSE
from gtm.incidents.compute import compute_incidents
from gtm.incidents.facts import LocalProcessHealth
from gtm.incidents.folding import fold_excess
from gtm.installer.incident_baseline import FleetIncidentStatus, PreUpgradeIncidents, new_incident_summaries
from gtm.model.denials import Denial
from gtm.model.ids import ServiceKey
from gtm.model.incident import Incident
from gtm.model.recent_changes import RecentChange
from gtm.model.report import GatewayStatus
from gtm.model.signals import RESPONSES_SHARD, ResponseSample, SignalReport
from gtm.policy.analysis.rules import analyze
from gtm.routing.simulation.scenarios import settle_and_plan
from gtm.store import keys
from gtm.store.fold import restore_world
from tests.support.closed_access import (
    CASES,
    HTTP,
    REJECTED_WHEN_NEW,
    accepted,
    cluster,
    edited,
    public_service,
    text_of,
)
from tests.support.fleet_records import report
from tests.support.lockouts import with_manifests
from tests.support.pki import cluster_trust_domain
from tests.unit.routing import worlds

CLUSTERS = ("eu", "us", "ap")
PORT = CASES["private-port"]


def stored(world, *manifests):
    return with_manifests(world, *map(text_of, manifests))


def fleet(case, service, **healthy):
    world = stored(
        worlds.world(healthy=dict.fromkeys(CLUSTERS, 10)),
        *map(cluster, CLUSTERS),
        *case.others,
        case.affected,
    )
    key = ServiceKey.parse(service)
    return restore_world(
        world, {keys.service_report(name, key): report(name, 10, healthy.get(name, 10)) for name in CLUSTERS}
    )


def denying(world, denial=None, service="", *, at="eu", ports=()):
    status = GatewayStatus(
        connected=True, denied_ports=ports, denied_services={denial: (service,)} if denial else {}
    )
    return restore_world(world, {keys.gateway_status(at, "gw"): status})


def all_incidents(world, **facts):
    world, result = settle_and_plan(None, world)
    return compute_incidents(world, result.plan, LocalProcessHealth(**facts))


def naming(world, cause):
    """Return the IDs of the incidents that name a cause's resource and fix."""
    return [
        each.id
        for each in all_incidents(world)
        if f"accept-closed: {cause}" in each.next_step and each.severity == "critical"
    ]


@pytest.mark.parametrize(
    ("cause", "service", "denials"),
    [
        ("private-port", "port/web", {"not-found"}),
        ("private-route", "route/web", {"not-found", "no-route", "skipped-rule"}),
        ("missing-gateway", "missing/web", {"not-found", "no-route"}),
        ("gateway-restriction", "mutual/web", {"forbidden", "closed"}),
        ("https-only", "secure/web", {"forbidden"}),
        ("caller-identity", "identity/web", {"policy", "closed"}),
        ("gateway-claims", "claims/web", {"policy"}),
        ("https-redirect", "redirect/web", set()),
    ],
)
def test_the_denial_must_fit_the_cause_and_the_service(cause, service, denials):
    case = CASES[cause]
    world = fleet(case, service)
    for denial in Denial:
        expected = [f"access-closed/{cause}/{case.name}"] * (denial in denials)
        assert naming(denying(world, denial, service), cause) == expected
        assert not naming(denying(world, denial, "shop/web"), cause)
    for denial in denials:
        for changes in (case.fixes, [accepted(case.affected, cause)]):
            assert not naming(stored(denying(world, denial, service), *changes), cause)


def test_a_silent_agents_last_report_is_no_evidence():
    world = denying(fleet(PORT, "port/web"), Denial.NOT_FOUND, "port/web")
    assert not naming(world.evolve(heartbeats=world.heartbeats.delete("eu")), "private-port")
    (last,) = (each for each in all_incidents(world, is_etcd_connected=False) if each.kind == "access-closed")
    assert last.summary.endswith("(last known)")


def test_residency_is_blamed_only_where_it_blocks_a_failover():
    case, service = CASES["residency"], "residency/web"

    def found(at, **healthy):
        return naming(
            denying(fleet(case, service, **healthy), Denial.UNREACHABLE, service, at=at),
            "residency",
        )

    assert len(found("ap", ap=0, eu=0)) == 1
    assert not found("ap", ap=0)
    assert not found("ap", ap=0, eu=0, us=0)
    assert not found("eu", ap=0, eu=0)


def failing_after_change(world, status_by_service):
    samples = tuple(
        ResponseSample(
            service=service,
            window_s=30,
            usual_per_s=10,
            failures=300,
            is_failing=True,
            status=status,
            changes=(7,),
        )
        for service, status in status_by_service.items()
    )
    return restore_world(world, {keys.signals("eu", RESPONSES_SHARD): SignalReport(responses=samples)})


def test_an_outage_with_an_incident_gets_no_second_one():
    case, service = CASES["caller-identity"], "identity/web"

    def with_outage(status):
        return failing_after_change(denying(fleet(case, service), Denial.POLICY, service), {service: status})

    assert naming(with_outage(403), "caller-identity") == [f"service-errors/{service}"]
    assert naming(with_outage(500), "caller-identity") == [f"access-closed/caller-identity/{case.name}"]
    assert f"service-errors/{service}" in {each.id for each in all_incidents(with_outage(500))}


def outage_after_writing(resource, other_statuses=(), *, intended=False):
    world = denying(fleet(CASES["caller-identity"], "identity/web"), Denial.POLICY, "identity/web")
    world = failing_after_change(world, {"identity/web": 403, **dict(other_statuses)})
    change = RecentChange(record=7, resources=(resource,), plan_time=world.clock, intended=intended)
    (outage,) = (each for each in all_incidents(world, recent_changes=[change]) if "web" in each.id)
    return outage


@pytest.mark.parametrize("wrote_policy", [False, True])
def test_an_outage_leads_with_the_fix_and_undoes_only_a_change_of_that_resource(wrote_policy):
    policy = CASES["caller-identity"].name
    outage = outage_after_writing(policy if wrote_policy else "GlobalService/identity/web")
    assert outage.summary.startswith(f"{policy}: ")
    assert outage.next_step.startswith(f"{policy}: ")
    before_undo, undo, _ = outage.next_step.partition("gtm rollback 7")
    assert "accept-closed: caller-identity" in before_undo
    assert bool(undo) == wrote_policy


def test_the_advice_does_not_undo_an_intended_change():
    assert "rollback" not in outage_after_writing(CASES["caller-identity"].name, intended=True).next_step


def test_a_change_stays_the_suspect_for_the_services_that_closed_access_does_not_explain():
    outage = outage_after_writing("GlobalService/shop/web", {"shop/web": 500})
    fix, _, rest = outage.next_step.partition("That does not explain the failures of shop/web.")
    assert "accept-closed: caller-identity" in fix
    assert "rollback" not in fix
    assert "gtm rollback 7" in rest


def test_an_incident_that_waits_for_a_recovery_gets_its_fixes_once():
    world = denying(fleet(CASES["caller-identity"], "identity/web"), Denial.POLICY, "identity/web")
    world = failing_after_change(world, {"identity/web": 403, "shop/web": 500})
    first = outage_after_writing("GlobalService/shop/web", {"shop/web": 500})
    world, result = settle_and_plan(None, world)
    (again,) = _closed_access.with_closed_access([first], world, result.plan, LocalProcessHealth())
    assert again.next_step == first.next_step
    (shown,) = fold_excess([again])
    assert type(shown) is Incident


def test_a_scanner_pages_only_until_the_cluster_lists_its_callers():
    case = CASES["private-ranges"]
    world = denying(fleet(case, "shop/web"), ports=(9080,))
    assert naming(world, "private-ranges") == ["access-closed/private-ranges/Cluster/eu"]
    for changes in (case.fixes, [accepted(case.affected, "private-ranges")]):
        assert not naming(stored(world, *changes), "private-ranges")


def test_a_public_services_further_tcp_port_is_blamed_on_the_service():
    service = public_service("port", ports=[HTTP, {"name": "sql", "port": 5432, "protocol": "TCP"}])
    world = denying(stored(fleet(PORT, "port/web"), service), ports=(5432,))
    assert (len(naming(world, "private-port")), naming(world, "private-ranges")) == (1, [])
    assert not naming(denying(world, ports=(9080,)), "private-port")


def test_the_finders_run_only_with_denials_and_once_for_each_set_of_resources(monkeypatch):
    runs, find = [], _closed_access.unaccepted_closed_access
    monkeypatch.setattr(_closed_access, "unaccepted_closed_access", lambda each: runs.append(1) or find(each))
    world = fleet(PORT, "port/web")
    all_incidents(world)
    assert not runs
    for denial in Denial:
        all_incidents(denying(world, denial, "port/web"))
    assert len(runs) == 1


def test_the_incident_stops_an_upgrade_unless_its_cause_is_accepted():
    found = all_incidents(denying(fleet(PORT, "port/web"), Denial.NOT_FOUND, "port/web"))
    status = FleetIncidentStatus(incidents=tuple(each for each in found if each.kind == "access-closed"))
    assert new_incident_summaries(status, PreUpgradeIncidents(), {"residency"})
    assert not new_incident_summaries(status, PreUpgradeIncidents(), {"private-port"})


@pytest.mark.parametrize(
    ("cause", "denial", "listener", "is_reported"),
    [
        ("caller-address", Denial.POLICY, "egress", True),
        ("caller-address", Denial.POLICY, "public", False),
        ("private-route", Denial.NO_ROUTE, "public", True),
        ("private-route", Denial.NO_ROUTE, "egress", False),
    ],
)
def test_only_the_affected_callers_denials_count(cause, denial, listener, is_reported):
    service = f"{CASES[cause].affected['metadata']['namespace']}/web"
    world = denying(fleet(CASES[cause], service), denial.at(listener), service)
    assert bool(naming(world, cause)) == is_reported


@pytest.mark.parametrize(
    ("cause", "service", "caller"),
    [("plaintext-ingress", "plain/web", "plaintext"), ("partner-port", "shared/web", "partner")],
)
def test_a_closed_ingress_port_needs_denials_of_its_own_callers(cause, service, caller):
    case = CASES[cause]
    world = fleet(case, service)
    for denial in Denial:
        for kind in ("", "public", "plaintext", "partner"):
            expected = [f"access-closed/{cause}/{case.name}"] * ((denial, kind) == (Denial.NOT_OPEN, caller))
            assert naming(denying(world, denial.at(kind), service), cause) == expected
    assert not naming(denying(stored(world, *case.fixes), Denial.NOT_OPEN.at(caller), service), cause)


def test_the_manual_lists_every_cause():
    page = Path(__file__).parents[3].joinpath("docs/operations/security.md").read_text()
    section = page.partition("## Closed access")[2].partition("\n## ")[0]
    documented = {line.split("`")[1] for line in section.splitlines() if line.startswith("| `")}
    # The tests in tests/unit/policy/closed_access have the resources for these causes.
    others = {"unlisted-ports", "any-identity", "service-claims", "gateway-connections"}
    others |= {"endpoint-labels", "canary-policies", "mixed-endpoints"}
    others.add("path-spelling")
    assert documented == {*CASES, *REJECTED_WHEN_NEW, *others} >= DENIALS_BY_CAUSE.keys()


@pytest.mark.parametrize(
    ("source", "runs_in", "is_reported"),
    [
        ({"namespaces": ["billing"]}, ("eu", "us"), False),
        ({"namespaces": ["billing"]}, ("eu", "ap"), True),
        ({"principals": ["*"]}, ("eu", "us"), True),
    ],
)
def test_a_policy_may_leave_out_the_gateway_of_a_cluster_without_endpoints(source, runs_in, is_reported):
    """That cluster's callers have always passed an ingress listener, where only `*` admitted them."""
    gateways = {"principals": [f"{cluster_trust_domain(name)}/gtm/gateway/{name}" for name in ("eu", "us")]}
    case = CASES["caller-identity"]
    policy = edited(case.affected, rules=[{"from": [{"source": each}]} for each in (source, gateways)])
    world = stored(
        worlds.world(healthy=dict.fromkeys(CLUSTERS, 10)), *map(cluster, CLUSTERS), *case.others, policy
    )
    key = ServiceKey.parse("identity/web")
    world = restore_world(world, {keys.service_report(name, key): report(name, 10, 10) for name in runs_in})

    assert (
        bool(naming(denying(world, Denial.POLICY, "identity/web", at="ap"), "caller-identity")) == is_reported
    )
    findings = analyze(list(world.documents.values()), world.created, gateway_use_of(world))
    assert any("accept-closed: caller-identity" in finding.hint for finding in findings) == is_reported
