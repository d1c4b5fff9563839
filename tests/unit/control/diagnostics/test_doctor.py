# SPDX-License-Identifier: Apache-2.0
"""What `gtm doctor` finds in fleets that lack one thing, and that it finds nothing in one that lacks none."""

import pytest
from msgspec.structs import replace

from gtm.control.diagnostics.doctor import DoctorInput, find_risks, find_suggestions
from gtm.identity.trust_bundle import bundle_from_pem, render_bundle
from gtm.model.document import DnsZone, GlobalService, WasmPlugin
from gtm.model.exposed_root import ExposedRoot, JoiningVoter
from gtm.model.outage import MemberHealth
from gtm.model.persistent_map import Map
from gtm.model.problem import Problem
from gtm.model.report import BbrState, ClusterProfile, Gateway, GatewayPorts, GatewayStatus
from gtm.model.site_backup import SiteBackup
from gtm.model.vote import GatewayReachability, NetworkPolicyConflict, Vantage
from gtm.model.world import World
from gtm.routing.simulation.etcd_members import EtcdMembers
from gtm.store.protocol import Member
from tests.simulation.scripted import ScriptedFleet
from tests.support import fleet_records
from tests.support.company_pki import new_ca

NOW = 1_700_000_000.0
CLUSTERS = {"eu": "eu", "us": "us", "ap": "ap"}
PLANNERS = {"m1": ("s1", "eu"), "m2": ("s2", "us"), "m3": ("s3", "ap")}
MEMBERS = tuple(Member(f"etcd-{number}", f"10.0.{number}.1") for number in range(3))
ZONE = DnsZone.model_validate(
    {
        "metadata": {"name": "z"},
        "spec": {
            "origin": "example.org",
            "soa": {"mname": "ns1.example.org", "rname": "h.example.org"},
            "ns": ["ns1.example.org"],
        },
    }
)


def sound(clusters: dict[str, str] = CLUSTERS, planners: dict[str, tuple[str, str]] = PLANNERS) -> World:
    """Planners with every role, identities in their first half, two gateways a cluster, and a DNS zone."""
    found = ScriptedFleet(clusters, planners)
    found.run(30)
    world = found.world
    beats = {
        name: replace(
            beat,
            wall_time_s=NOW - 3,
            version="1.0.0",
            roles=("manager", "dns") if name in planners else (),
            identity_from_s=NOW - 10_000,
            identity_until_s=NOW + 50_000,
        )
        for name, beat in world.heartbeats.items()
    }
    ports = GatewayPorts(ingress=15443, public=8443)
    more = Gateway(name="second", addresses=("192.0.2.9",), ports=ports)
    profiles = {
        name: replace(each, gateways=(each.gateways[0], more)) for name, each in world.profiles.items()
    }
    documents = world.documents.set(ZONE.key, ZONE)
    bundles = {name: render_bundle(bundle_from_pem(new_ca(name).pem, "fleet.test")) for name in clusters}
    return world.evolve(
        heartbeats=Map(beats), profiles=Map(profiles), documents=documents, bundles=Map(bundles)
    )


@pytest.fixture(scope="module")
def world() -> World:
    return sound()


def risks(world: World, **more: object) -> list[Problem]:
    parts = {"now_s": NOW, "heartbeat_s": 5.0, "etcd_members": MEMBERS, **more}
    return find_risks(DoctorInput(world=world, **parts))


def told(world: World, **more: object) -> list[tuple[str, str]]:
    found = risks(world, **more)
    assert all(risk.fix for risk in found)
    return [(risk.kind, risk.message) for risk in found]


def with_beat(world: World, name: str, **changes: object) -> World:
    return world.evolve(heartbeats=world.heartbeats.set(name, replace(world.heartbeats[name], **changes)))


def test_nothing_is_found_where_nothing_is_lacking(world: World) -> None:
    assert told(world) == []


def test_load_balancers_that_no_witness_reaches_are_told(world: World) -> None:
    place = Gateway(
        name="192.0.2.7:443", addresses=("192.0.2.7",), ports=GatewayPorts(public=443), connect_only=True
    )
    unseen = world.evolve(profiles=world.profiles.set("eu", ClusterProfile(gateways=(place,))))
    what = "no automatic failover if eu goes down: no witness reaches its load balancers"
    assert ("balancers", what) in told(unseen)
    sight = Vantage(gateways={place.name: GatewayReachability(public=True)})
    vantages = unseen.vantages.set("us", unseen.vantages["us"].set("eu", sight))
    assert "balancers" not in dict(told(unseen.evolve(vantages=vantages)))


def test_one_cluster_is_called_a_trial() -> None:
    (rule, what), *_ = told(sound({"eu": "eu"}))
    assert rule == "trial"
    assert "eu is the only active cluster: if it goes down" in what


def test_no_more_losses_are_planned_for_when_nobody_waits(world: World) -> None:
    services = {key: Map({"eu": reports["eu"]}) for key, reports in world.services.items()}
    alone = world.evolve(services=Map(services))
    assert "capacity" in dict(told(alone))
    assert "capacity" not in dict(told(alone, is_client_waiting=lambda: False))


def test_a_loss_that_nobody_could_vote_on(world: World) -> None:
    mute = world
    for name in ("m2", "m3", "ap"):
        mute = mute.evolve(heartbeats=mute.heartbeats.delete(name))
    found = told(mute)
    assert (
        "witnesses",
        "no automatic failover if eu goes down: too few witnesses at other sites can vote",
    ) in found
    assert "ap, m2, m3 can't vote now" in next(r.fix for r in risks(mute) if r.kind == "witnesses")


def test_a_region_that_holds_the_majority_of_witnesses() -> None:
    clusters = {"eu-1": "eu", "eu-2": "eu", "us": "us"}
    found = told(sound(clusters, {"m1": ("s1", "eu"), "m2": ("s2", "us")}))
    assert ("witnesses", "no automatic failover if region eu (eu-1, eu-2) goes down") in found


def test_a_service_that_is_in_one_cluster_alone(world: World) -> None:
    only = Map({fleet_records.WEB: Map({"eu": world.services[fleet_records.WEB]["eu"]})})
    found = [what for rule, what in told(world.evolve(services=only)) if rule == "capacity"]
    assert len(found) == 1
    assert found[0].startswith("without eu, shop/web from ")


def test_single_gateways_and_processes_and_their_sites(world: World) -> None:
    lone = world.profiles.set("eu", fleet_records.profile("eu"))
    if len(lone["eu"].gateways) > 1:
        lone = lone.set("eu", replace(lone["eu"], gateways=lone["eu"].gateways[:1]))
    assert [rule for rule, _ in told(world.evolve(profiles=lone))] == ["gateways"]
    without_dns = with_beat(with_beat(world, "m2", roles=("manager",)), "m3", roles=("manager",))
    assert told(without_dns) == [
        ("processes", "m1 is the only DNS node: without it DNS queries are not answered"),
    ]
    together = sound(planners={"m1": ("s1", "eu"), "m2": ("s1", "eu")})
    assert any("all managers are at one site, s1 (m1, m2)" in what for _, what in told(together))


@pytest.mark.parametrize(
    ("hosts", "finding"),
    [
        (["a", "b", "c"], ""),
        (["a"], "a runs 1 of 1"),
        (["a", "b"], "runs 1 of 2"),
        (["a", "a", "b"], "a runs 2 of 3"),
        (["a", "a", "b", "b", "c"], ""),
        ([], ""),
    ],
)
def test_members_of_etcd_on_one_host(world: World, hosts: list[str], finding: str) -> None:
    found = told(world, etcd_members=tuple(Member(str(number), host) for number, host in enumerate(hosts)))
    assert [rule for rule, _ in found] == (["store"] if finding else [])
    assert not finding or finding in found[0][1]


@pytest.mark.parametrize(
    ("names", "finding"),
    [
        (["s1", "s2", "s3"], ""),
        (["s1", "m1", "s2"], "site s1 has 2 of 3 etcd members"),
        (["s1", "m1", "s2", "m2", "eu"], ""),
        (["s1", "s2", "s3", "eu", "other"], ""),
        (["s1", "s2", "other"], "the site of etcd member other is unknown"),
        (["a", "b", "c"], "the site of etcd member a, b, c is unknown"),
    ],
)
def test_members_of_etcd_on_different_hosts_of_one_site(world: World, names: list[str], finding: str) -> None:
    members = tuple(Member(name, f"10.0.0.{number}") for number, name in enumerate(names))
    probed = [MemberHealth(name=name, responds=True, has_leader=True) for name in names]
    found = told(world, etcd_members=members, etcd=EtcdMembers(probed=probed, listed=names))
    assert [finding in what for rule, what in found if rule == "store"] == ([True] if finding else [])


def test_a_learner_does_not_count_towards_the_quorum(world: World) -> None:
    members = (Member("a", "a"), Member("b", "b"), Member("c", "c", is_learner=True))
    ((_, problem),) = told(world, etcd_members=members)
    assert "runs 1 of 2" in problem


def test_a_plugin_on_an_envoy_that_it_can_crash(world: World) -> None:
    old = world.evolve(gateways=Map(eu=Map(gw=GatewayStatus(connected=True, wasm_can_crash=True))))
    assert told(old) == []
    plugin = WasmPlugin.model_validate(
        {"metadata": {"namespace": "shop", "name": "login"}, "spec": {"url": "oci://example.com/login:v1"}}
    )
    documents = world.documents.set(plugin.key, plugin)
    assert told(world.evolve(documents=documents)) == []
    ((rule, problem),) = told(old.evolve(documents=documents))
    assert (rule, "eu/gw" in problem) == ("gateways", True)


@pytest.mark.parametrize("release", ["1.36.13", "1.37.11", "1.38.9", "1.39.6", "1.40.2"])
def test_an_envoy_without_the_rbac_and_path_fixes_is_named(world: World, release: str) -> None:
    releases = (tuple(map(int, release.split("."))), (1, 40, 3))
    status = GatewayStatus(connected=True, envoy_releases=releases)
    ((rule, problem),) = told(world.evolve(gateways=Map(eu=Map(gw=status))))
    assert rule == "versions"
    assert problem.startswith(f"Envoy {release} on eu/gw ")


def test_a_patched_envoy_is_no_risk(world: World) -> None:
    releases = ((1, 37, 12), (1, 38, 10), (1, 38, 11), (1, 40, 3), (1, 41, 0))
    status = GatewayStatus(connected=True, envoy_releases=releases)
    assert told(world.evolve(gateways=Map(eu=Map(gw=status)))) == []


def test_what_ends_soon_and_what_differs(world: World) -> None:
    late = with_beat(world, "m1", identity_until_s=NOW + 100)
    assert [rule for rule, _ in told(late)] == ["identities"]
    for wall_s, way in ((NOW + 60, "60 s ahead of"), (NOW - 60, "60 s behind")):
        assert told(with_beat(world, "us", wall_time_s=wall_s)) == [
            ("clocks", f"the clock of us is {way} this process's")
        ]
    assert told(with_beat(world, "us", version="0.9.0"))[0][1].startswith(
        "versions differ (0.9.0: us; 1.0.0: "
    )
    both = with_beat(with_beat(world, "us", version="0.9.0"), "eu", version="0.10.0")
    assert told(both)[0][1].startswith("versions differ (0.9.0: us; 0.10.0: eu")
    expiry = Problem("trust domain eu.test: our last CA expires at 2023-11-15 00:00 UTC", "Renew it")
    assert risks(world, trust_bundle_problems=[expiry])[0].fix == "Renew it"


def test_deletions_that_are_held(world: World) -> None:
    held = world.evolve(held=Map({"config/cluster/eu": 7}), rejected=Map({"config/cluster/us": "no JSON"}))
    assert [rule for rule, _ in told(held)] == ["records", "records"]


def test_a_network_policy_conflict_comes_with_its_manifests(world):
    conflict = NetworkPolicyConflict(problem="blocked", fix="apply this", manifests="kind: NetworkPolicy\n")
    heartbeat = replace(world.heartbeats["eu"], network_policy_conflicts=(conflict,))
    (risk,) = risks(world.evolve(heartbeats=world.heartbeats.set("eu", heartbeat)))
    assert (risk.message, risk.fix) == ("in eu, blocked", "apply this\nkind: NetworkPolicy")


def test_pods_without_their_sidecar_are_listed(world):
    heartbeat = replace(world.heartbeats["eu"], pods_without_sidecar=("shop/web-0", "shop/web-1"))
    (risk,) = risks(world.evolve(heartbeats=world.heartbeats.set("eu", heartbeat)))
    assert risk.kind == "sidecars"
    assert risk.message.startswith("pods in eu")
    assert risk.message.endswith("shop/web-0, shop/web-1")


@pytest.mark.parametrize(("workers", "count"), [(0, 0), (2, 0), (4, 0), (16, 1)])
def test_many_workers_are_a_suggestion_and_no_risk(world: World, workers: int, count: int) -> None:
    statuses = Map({"eu-gw": GatewayStatus(connected=True, workers=workers)})
    world = world.evolve(gateways=world.gateways.set("eu", statuses))
    suggestions = find_suggestions(world)
    assert len(suggestions) == count
    assert all(
        "16 workers" in each.message and "gateway.concurrency to 2" in each.fix for each in suggestions
    )
    assert told(world) == []


@pytest.mark.parametrize(
    ("is_distant", "bbr", "fix"),
    [
        (False, BbrState.OFF, ""),
        (True, BbrState.OFF, "gateway.bbr"),
        (True, BbrState.UNUSED, "tcp_bbr"),
        (True, BbrState.ON, ""),
    ],
)
def test_bbr_is_suggested_for_distant_peers(world: World, is_distant: bool, bbr: BbrState, fix: str) -> None:
    statuses = Map({"eu-gw": GatewayStatus(connected=True, has_distant_peers=is_distant, bbr=bbr)})
    world = world.evolve(gateways=world.gateways.set("eu", statuses))
    assert [fix in each.fix for each in find_suggestions(world)] == ([True] if fix else [])
    assert told(world) == []


SECRET_CHECK = {"path": "/", "headers": [{"name": "authorization", "valueFile": "token"}]}


@pytest.mark.parametrize(
    ("spec", "field"),
    [
        ({"routing": {"policy": {"forbiddenClusters": ["ue"]}}}, "forbiddenClusters"),
        ({"healthCheck": SECRET_CHECK}, "healthCheck"),
    ],
)
def test_a_resource_warning_is_a_risk(world: World, spec: dict[str, object], field: str) -> None:
    spec = {"targets": [{"cluster": "eu", "address": "192.0.2.1"}]} | spec
    service = GlobalService.model_validate({"metadata": {"namespace": "shop", "name": "web"}, "spec": spec})
    found = dict(told(world.evolve(documents=world.documents.set(service.key, service))))
    assert found["resources"].startswith("GlobalService/shop/web: spec.")
    assert field in found["resources"]


def test_an_agent_without_a_trust_domain_is_a_risk(world: World) -> None:
    eu = world.clusters()["eu"]
    untrusted = eu.model_copy(update={"spec": eu.spec.model_copy(update={"trust_domain": None})})
    found = dict(told(world.evolve(documents=world.documents.set(eu.key, untrusted))))
    assert "spec.trustDomain is missing" in found["resources"]


def test_the_advice_for_a_single_gateway_fits_the_installation(world: World) -> None:
    def advice(world: World, **fields: object) -> str:
        lone = replace(world.profiles["eu"], gateways=world.profiles["eu"].gateways[:1], **fields)
        (problem,) = risks(world.evolve(profiles=world.profiles.set("eu", lone)))
        return problem.fix

    assert "gtm site" not in advice(world)
    assert "Helm" in advice(world, kubernetes_uid="uid")
    of_sites = world.evolve(site_backups=Map(us=SiteBackup(taken_at_s=NOW)))
    assert f"gtm site invite NAME --address IP --site {world.clusters()['eu'].site}`" in advice(of_sites)


@pytest.mark.parametrize(("site", "lone"), [("eu", []), ("elsewhere", ["eu", "us"])])
def test_the_gateways_of_a_sites_clusters_count_together(world: World, site: str, lone: list[str]) -> None:
    for name, its_site in (("eu", "eu"), ("us", site)):
        cluster, profile = world.clusters()[name], world.profiles[name]
        moved = cluster.model_copy(update={"spec": cluster.spec.model_copy(update={"site": its_site})})
        world = world.evolve(
            documents=world.documents.set(cluster.key, moved),
            profiles=world.profiles.set(name, replace(profile, gateways=profile.gateways[:1])),
        )
    assert sorted(message.split()[0] for rule, message in told(world) if rule == "gateways") == lone


def test_an_unfinished_join_of_a_voter_is_a_risk(world: World) -> None:
    [risk] = risks(world.evolve(joining_voters=Map({"sa": JoiningVoter(address="192.0.2.7")})))
    assert risk.message.startswith("sa at 192.0.2.7 has not finished joining")
    assert "`gtm site remove sa` and then `gtm site rotate-ca`" in risk.fix


def test_a_removed_voter_is_a_risk_until_the_root_is_rotated(world: World) -> None:
    [risk] = risks(world.evolve(exposed_roots=Map({"sa": ExposedRoot(generation=0, root="5f1c")})))
    assert risk.message == "The fleet still accepts the credentials of removed VMs: sa"
    assert "`gtm site rotate-ca`" in risk.fix
