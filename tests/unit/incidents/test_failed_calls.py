# SPDX-License-Identifier: Apache-2.0
"""When the gateways' own errors are an incident, from the gateways' reports to the manager's list."""

from dataclasses import replace
from datetime import UTC, datetime
from types import SimpleNamespace

import msgspec
import pytest
from rich.console import Console

from gtm.api.decoding import decode
from gtm.api.handlers import fleet as fleet_handlers
from gtm.api.handlers.federations import federations
from gtm.api.schemas.fleet import TrustRow
from gtm.cli.commands.identity.federation import _print_bundles
from gtm.federation.status import trust_bundle_statuses, with_failed_calls
from gtm.incidents.compute import compute_incidents
from gtm.incidents.facts import LocalProcessHealth
from gtm.model.document import Federation
from gtm.model.ids import DocumentKey, ServiceKey
from gtm.model.persistent_map import Map
from gtm.model.reason import Because, Reason
from gtm.model.report import GatewayStatus
from gtm.model.signals import CallerClass
from gtm.model.vote import WitnessHeartbeat
from gtm.routing.explain import explain_service
from gtm.xds.resources.telemetry.call_stats import CallSeries
from gtm.xds.server.load_reports import GatewayLoad, LocalAttemptCounts
from tests.support.failed_calls import SignalFeed
from tests.support.gateway_world import Fleet, route, service_document
from tests.support.pki import cluster_trust_domain, make_pki

WEB = ServiceKey("shop", "web")
LAB = cluster_trust_domain("lab")


class Cluster:
    def __init__(self, local_route=None):
        self.loads, self.incidents = [], []
        self.feed = SignalFeed({"eu": SimpleNamespace(loads=self.loads)})
        self.fleet = Fleet(
            domains={"eu": "eu.example"},
            services=(service_document(str(WEB)),),
            exports={str(WEB): ("eu",)},
            routes={str(WEB): (local_route or route("eu", {"eu": 100}),)},
        )

    def report(self, count, requests, attempts=(), partner="", **failures):
        """Send equal reports, and return the number of error incidents after each."""
        counts = []
        for _ in range(count):
            calls = {CallSeries(str(WEB), partner): {**failures, "": requests if partner else 0}}
            self.loads.append(
                GatewayLoad(
                    interval_s=5.0,
                    total_rps_by_service={WEB: requests / 5},
                    calls=calls if failures or partner else {},
                    attempts=attempts,
                )
            )
            self.world = self.feed.add_to(self.fleet.world())
            facts = LocalProcessHealth(previous_incidents=tuple(self.incidents))
            found = compute_incidents(self.world, self.fleet.plan(), facts)
            self.incidents = [each for each in found if each.kind == "service-errors"]
            counts.append(len(self.incidents))
        return counts


def test_a_total_outage_opens_within_three_reports_and_closes_within_two():
    eu = Cluster()
    eu.report(12, 100)
    assert eu.report(4, 0, wasm=100) == [0, 0, 1, 1]
    assert eu.incidents[0].summary == (
        "shop/web fails 100 % of its requests at the gateways in eu, because a Wasm module has crashed"
    )
    assert eu.report(2, 100)[-1] == 0
    eu.report(20, 100)
    assert not eu.world.signal_reports


def test_a_burst_and_a_low_share_are_explained_but_open_no_incident():
    eu = Cluster()
    assert eu.report(1, 100, connection=60) + eu.report(15, 100) == [0] * 16
    assert eu.report(30, 100, connection=2) == [0] * 30
    lines = explain_service(eu.world, eu.fleet.plan(), WEB)
    assert any(line.text.startswith("requests at the gateways: 2.0 % of") for line in lines)


def test_a_partner_that_calls_twice_a_minute_keeps_its_incident_between_calls():
    eu, counts = Cluster(), []
    for _ in range(10):
        counts += eu.report(1, 1, partner="lab.example", response=1) + eu.report(5, 0, partner="lab.example")
    assert counts == [0] * 24 + [1] * 36


def test_a_failure_that_a_signal_also_has_is_one_incident_with_its_cause():
    eu = Cluster()
    attempts = [LocalAttemptCounts(WEB, "", CallerClass.LOCAL, 50, [50], 50)]
    assert eu.report(6, 100, attempts, tls=50)[-1] == 1
    assert "fails 50 % of its requests" in eu.incidents[0].summary
    assert "TLS handshakes fail" in eu.incidents[0].effect


@pytest.mark.parametrize(("cause", "incidents"), [("no-upstream", 0), ("wasm", 1)])
def test_a_service_that_the_plan_knows_to_be_down_gets_no_second_incident_for_that(cause, incidents):
    eu = Cluster(msgspec.structs.replace(route("eu", {}), outcome=Because(Reason.NO_HEALTHY)))
    assert eu.report(6, 100, **{cause: 100})[-1] == incidents


def test_steady_calls_of_a_partner_are_not_written_again():
    eu = Cluster()
    eu.report(60, 100, partner="lab.example")
    stored = eu.world.current_calls()
    for requests in (90, 110) * 30:
        eu.report(1, requests, partner="lab.example")
        assert eu.world.current_calls() == stored != []


@pytest.mark.parametrize(
    "evidence",
    [{"closed": 100}, {"attempts": [LocalAttemptCounts(WEB, "", CallerClass.LOCAL, 50, [50], 50)]}],
)
def test_the_counts_of_a_deleted_cluster_open_no_incident(evidence):
    eu = Cluster()
    assert eu.report(6, 100, **evidence)[-1] == 1
    world = eu.world.evolve(documents=eu.world.documents.delete(DocumentKey("Cluster", "", "eu")))
    facts = LocalProcessHealth(previous_incidents=tuple(eu.incidents))
    assert "service-errors" not in {each.kind for each in compute_incidents(world, eu.fleet.plan(), facts)}


def test_the_heartbeat_of_a_deleted_clusters_agent_opens_no_incident():
    fleet = Cluster().fleet
    heartbeat = WitnessHeartbeat(
        instance="a",
        sequence=1,
        identity_fault="no key",
        unusable_identity="an Ed25519 key",
        failed_links={"eu": "peer-rejects"},
    )

    def kinds(**heartbeats):
        world = fleet.world().evolve(heartbeats=Map(heartbeats))
        return {each.kind for each in compute_incidents(world, fleet.plan())}

    assert kinds(eu=heartbeat) >= {"identity-invalid", "identity-unusable"}
    assert kinds(ap=heartbeat) == kinds()


def test_responses_that_stall_after_their_headers_are_explained_but_open_no_incident():
    eu = Cluster()
    whole = LocalAttemptCounts(WEB, "", CallerClass.LOCAL, 0, [50], 0)

    def traffic():
        lines = explain_service(eu.world, eu.fleet.plan(), WEB)
        return next(line.text for line in lines if "requests/s" in line.text)

    eu.report(20, 50, [whole])
    assert "abandoned" not in traffic()
    assert eu.report(20, 50, [whole._replace(unfinished_count=50)]) == [0] * 20
    assert "100.0 % were abandoned before the response ended" in traffic()
    eu.report(20, 50, [whole])
    assert "abandoned" not in traffic()


def with_calling_partner(fleet, directory):
    inbound = [{"callers": [f"spiffe://{LAB}/gateway"], "services": [str(WEB)]}]
    spec = {"trustDomain": LAB, "bundle": '{"keys": []}', "inbound": inbound}
    return replace(
        fleet,
        policies=(Federation.model_validate({"metadata": {"name": "lab"}, "spec": spec}),),
        partners={LAB: make_pki(directory, ["lab"]).bundles()[LAB]},
    )


@pytest.mark.parametrize(
    ("failing_reports", "calls_in_us", "incidents"), [(4, 0, 1), (3, 0, 0), (30, 1, 0)], ids=str
)
def test_failed_handshakes_count_only_if_they_last_and_the_partner_calls_no_cluster(
    tmp_path, failing_reports, calls_in_us, incidents
):
    def reports(series, counts):
        load = GatewayLoad(interval_s=0, total_rps_by_service={}, calls={series: counts})
        return SimpleNamespace(loads=[load] * failing_reports)

    fleet = replace(Cluster().fleet, domains={"eu": "eu.example", "us": "us.example"})
    fleet = with_calling_partner(fleet, tmp_path)
    sites = {
        "eu": reports(CallSeries(from_partner=LAB), {"caller-rejected": 50}),
        "us": reports(CallSeries(str(WEB), LAB), {"": calls_in_us}),
    }
    world = SignalFeed(sites).add_to(fleet.world())
    assert sum(each.kind == "service-errors" for each in compute_incidents(world, fleet.plan())) == incidents
    statuses = with_failed_calls(trust_bundle_statuses(world, "control.example", datetime.now(UTC)), world)
    assert [each.state for each in statuses] == ["failing" if incidents else "good"]


@pytest.mark.parametrize(("logs_handshakes", "state"), [(True, "good"), (False, "unchecked")])
def test_federation_show_names_the_gateways_that_would_miss_failed_handshakes(
    tmp_path, logs_handshakes, state
):
    gateways = Map(eu=Map(gw=GatewayStatus(connected=True, logs_handshakes=logs_handshakes)))
    world = with_calling_partner(Cluster().fleet, tmp_path).world().evolve(gateways=gateways)
    (status,) = with_failed_calls(trust_bundle_statuses(world, "control.example", datetime.now(UTC)), world)
    console = Console(width=300, record=True)
    _print_bundles([decode(TrustRow, status.row())], console)
    text = console.export_text()
    assert state in text.split()
    assert ("gateways in eu do not count failed TLS handshakes" in text) != logs_handshakes
    assert not status.alert, "an upgrade must not change the exit code"


async def test_the_api_shows_a_failing_partner_and_explains_its_service(tmp_path):
    domain, eu = cluster_trust_domain("lab"), Cluster()
    services = [{"namespace": "pay", "name": "till"}]
    outbound = {"gateways": ["127.0.0.1:1"], "spiffeId": f"spiffe://{domain}/gateway", "services": services}
    spec = {"trustDomain": domain, "bundle": '{"keys": []}', "outbound": outbound}
    eu.fleet = replace(
        eu.fleet,
        policies=(Federation.model_validate({"metadata": {"name": "lab"}, "spec": spec}),),
        partners={domain: make_pki(tmp_path, ["lab"]).bundles()[domain]},
    )
    calls = {CallSeries(to_partners=("lab",)): {"": 10, "tls": 10}}
    eu.loads += [GatewayLoad(interval_s=0, total_rps_by_service={}, calls=calls)] * 3
    manager = SimpleNamespace(world=eu.feed.add_to(eu.fleet.world()), plan=eu.fleet.plan())
    statuses = trust_bundle_statuses(manager.world, "control.example", datetime.now(UTC))

    rows = await federations(manager, SimpleNamespace(bundle_statuses=lambda: statuses))
    lines = await fleet_handlers.explain_service(manager, ServiceKey("pay", "till"))

    assert [(row.state, bool(row.alarm)) for row in rows] == [("failing", True)]
    assert [line.text for line in lines] == [
        "calls to partner lab: 100.0 % of 30 failed in 15 s, because TLS handshakes fail"
    ]
