# SPDX-License-Identifier: Apache-2.0
"""The addresses that votes give to host names and ingresses, and those that DNS returns, in tables."""

from gtm.health.target_quorum import (
    ClusterDestinations,
    DnsDestination,
    FleetTargetVoters,
    ServiceVotes,
    awaits_first_check,
    with_provisional_passes,
)
from gtm.model.document import GlobalServiceSpec
from gtm.model.override import Action, Override
from gtm.model.report import Gateway, GatewayPorts
from gtm.model.vote import UNRESOLVED, AddressVote, TargetVotes
from tests.support import targets
from tests.support.tables import rows

NAME = "lb.example.net"
A, B, V6 = "192.0.2.9", "192.0.2.10", "::1"
UP, DOWN = AddressVote(True), AddressVote(False)
CHECK = {"healthCheck": {"protocol": "HTTP", "port": 80}}
DRAIN = Override(cluster=A, action=Action.DRAIN, owner="kim", reason="test", created_at=0)
EXPIRING = {"healthy": False, "fails_only_min_validity": True}


def service_votes(spec, voting, silent=(), failed=(), **voters):
    """Each of the votes is that of one witness at a site of its own."""
    votes = {str(index): vote for index, vote in enumerate([*voting, *silent])}
    return ServiceVotes(
        GlobalServiceSpec.model_validate({"hosts": ["web.example.com"], **spec}),
        FleetTargetVoters(
            site_by_witness={name: name for name in votes},
            voting_witnesses=frozenset(list(votes)[: len(voting)]),
            **voters,
        ),
        votes,
        failed,
    )


def resolved(results):
    return TargetVotes(targets={NAME: results})


def host_name_destinations(voting, silent=()):
    spec = {"targets": [{"cluster": "eu", "address": NAME}], **CHECK}
    return service_votes(spec, voting, silent).target_destinations()["eu"].all


@rows(
    ("voting", "silent", "expected"),
    {
        "IPv4 comes first, in numeric order": (
            [{V6: UP, B: UP, A: UP}],
            [],
            [(A, True), (B, True), (V6, True)],
        ),
        "a silent witness's old address is dropped": ([{A: UP}], [{B: UP}], [(A, True)]),
        "the last addresses stay when all witnesses are silent": ([], [{B: UP}], [(B, True)]),
        "a failing address that one witness knows leaves": (
            [{A: UP}, {B: DOWN}],
            [],
            [(A, True), (B, False)],
        ),
        "a failing address that all know needs a quorum": (
            [{A: UP, B: UP}, {A: UP, B: DOWN}],
            [],
            [(A, True), (B, True)],
        ),
        "the last voter removes no address alone": ([{A: UP, B: DOWN}], [{}], [(A, True), (B, True)]),
        "witnesses with different addresses agree that all fail": (
            [{A: DOWN}, {B: DOWN}],
            [],
            [(A, False), (B, False)],
        ),
    },
)
def test_the_addresses_of_a_host_name(voting, silent, expected):
    found = host_name_destinations([*map(resolved, voting)], [*map(resolved, silent)])
    assert [(each.address_or_cname, each.healthy) for each in found] == expected


def test_a_pass_at_another_address_of_the_name_is_no_vote():
    found = host_name_destinations([resolved({A: UP}), resolved({B: UP})])
    assert [each.voting_site_count for each in found] == [1, 1]


@rows(
    ("voting", "silent", "is_provisional"),
    {
        "the first lookup is still running": ([TargetVotes()], [], True),
        "the name does not exist": ([resolved({UNRESOLVED: DOWN})], [], False),
        "a witness cannot resolve it": ([TargetVotes(), TargetVotes(errors=(NAME,))], [], False),
        "a witness cannot resolve another name": ([TargetVotes(errors=("other.example",))], [], True),
        "only a silent witness failed": ([TargetVotes()], [TargetVotes(errors=(NAME,))], True),
        "no witness is running": ([], [TargetVotes()], False),
    },
)
def test_a_name_without_addresses_is_provisional_until_a_lookup_fails(voting, silent, is_provisional):
    (found,) = host_name_destinations(voting, silent)
    assert (found.healthy, found.is_health_provisional) == (False, is_provisional)


@rows(
    ("address", "results", "waits"),
    {
        "an address has no result": (A, {}, True),
        "an address passes": (A, {A: UP}, False),
        "an address passed before the restart": (A, {A: AddressVote(True, provisional=True)}, True),
        "an address has failed once": (A, {A: AddressVote(False, provisional=True)}, False),
        "a name has no result": (NAME, {}, True),
        "a name does not exist": (NAME, {UNRESOLVED: DOWN}, False),
    },
)
def test_publication_waits_for_the_first_check(address, results, waits):
    world = targets.fleet(targets.service(targets=[{"cluster": "fra", "address": address}]), sites="a")
    assert awaits_first_check(targets.voted(world, TargetVotes(targets={address: results}), "a")) is waits


def test_saved_passes_become_provisional_and_saved_failures_stay_certain():
    saved = with_provisional_passes(resolved({A: UP, B: DOWN}))
    assert saved == resolved({A: AddressVote(True, provisional=True), B: DOWN})


def ingress_votes(passes_by_address, cluster="eu"):
    return TargetVotes(
        targets={
            f"{address} (ingress)": {address: AddressVote(passes, clusters=(cluster,))}
            for address, passes in passes_by_address.items()
        }
    )


def ingress(voting, silent=(), spec=None, **options):
    """Return the address A of an external load balancer in the cluster eu."""
    gateway = Gateway(name="lb", addresses=(A,), ports=GatewayPorts(public=443), connect_only=True)
    votes = service_votes(
        {"ports": [{"name": "http", "port": 80}], **(spec or {})}, voting, silent, **options
    )
    (found,) = votes.gateway_destinations([gateway], "eu").all
    return found


FAILING = [ingress_votes({A: False})] * 2
RECORDED = {"failed": [f"{A} (ingress) {A}"]}


@rows(
    ("voting", "options", "has_ingress_check", "healthy"),
    {
        "two sites see it fail": (FAILING, {}, True, False),
        "one site sees it fail": (FAILING[:1], {}, True, True),
        "no witness checks it": ([TargetVotes()] * 2, {}, False, True),
        "the service has its own check": (FAILING, {"spec": CHECK}, False, True),
        "the service is single-active": (
            FAILING,
            {"spec": {"routing": {"singleActive": "manual", "order": ["eu", "us"]}}},
            False,
            True,
        ),
        "only silent witnesses have checked it": ([], {"silent": FAILING}, False, True),
        "a recorded failure outlasts its witnesses": ([], {"silent": FAILING, **RECORDED}, True, False),
        "a recorded failure ends with the check": ([TargetVotes()] * 2, RECORDED, False, True),
    },
)
def test_the_default_check_of_an_ingress_applies(voting, options, has_ingress_check, healthy):
    found = ingress(voting, **options)
    assert (found.has_ingress_check, found.healthy) == (has_ingress_check, healthy)


@rows(
    ("vote", "healthy"),
    {
        "its only peer fails": (ingress_votes({B: False}), False),
        "one of its peers passes": (ingress_votes({B: False, "192.0.2.11": True}), True),
        "only the other IP version fails": (ingress_votes({V6: False}), True),
        "only the other IP version passes": (ingress_votes({B: False, V6: True}), False),
        "another cluster fails": (ingress_votes({B: False}, "us"), True),
    },
)
def test_a_new_address_does_not_revive_a_broken_ingress(vote, healthy):
    assert ingress([vote, vote]).healthy is healthy


def destination(address, **fields):
    return DnsDestination(**{"target_key": address, "address_or_cname": address, **fields})


@rows(
    ("first", "second", "answers"),
    {
        "both are healthy": ({}, {}, (A, B)),
        "one is unhealthy": ({"healthy": False}, {}, (B,)),
        "one is drained": ({"drain": DRAIN}, {}, (B,)),
        "a drained address beats an unhealthy one": ({"drain": DRAIN}, {"healthy": False}, (A,)),
        "both are unhealthy, and one is drained": (
            {"healthy": False, "drain": DRAIN},
            {"healthy": False},
            (B,),
        ),
        "an expiring certificate beats a failure": (EXPIRING, {"healthy": False}, (A,)),
        "the heaviest comes first": ({"weight": 1}, {"weight": 3}, (B, A)),
        "a standby waits": ({"weight": 0}, {"weight": 1}, (B,)),
    },
)
def test_dns_returns_the_best_addresses_of_a_cluster(first, second, answers):
    cluster = ClusterDestinations((destination(A, **first), destination(B, **second)))
    assert cluster.answers(want_cnames=False) == answers


@rows(
    ("other", "expected"),
    {"the other address fails": ({"healthy": False}, True), "the other address is healthy": ({}, False)},
)
def test_a_cluster_shows_whether_its_answers_only_have_expiring_certificates(other, expected):
    cluster = ClusterDestinations((destination(A, **EXPIRING), destination(B, **other)))
    assert cluster.answers_fail_only_min_validity is expected


@rows(
    ("destinations", "weights"),
    {
        "no target has a weight": ([destination(A), destination(B)], {}),
        "standbys have equal weights": ([destination(A, weight=0), destination(B, weight=0)], {A: 1, B: 1}),
        "a name's addresses of one IP version share its weight": (
            [destination(address, target_key=NAME, weight=4) for address in (A, B, V6)],
            {A: 2, B: 2, V6: 4},
        ),
        "an address of two targets has both weights": (
            [destination(A, weight=1), destination(A, target_key=NAME, weight=2)],
            {A: 3},
        ),
    },
)
def test_the_weights_of_a_clusters_addresses(destinations, weights):
    assert ClusterDestinations(tuple(destinations)).weights() == weights


def test_a_target_without_a_weight_has_weight_1_only_beside_a_weighted_one():
    spec = {
        "targets": [
            {"cluster": "eu", "address": A, "weight": 3},
            {"cluster": "eu", "address": B},
            {"cluster": "us", "address": V6},
        ]
    }
    clusters = service_votes(spec, []).target_destinations().values()
    assert [each.weight for cluster in clusters for each in cluster.all] == [3, 1, None]


@rows(
    ("ipv4", "ipv6", "failed", "is_drained"),
    {
        "both work": ({}, {}, (), False),
        "IPv6 fails": ({}, {"healthy": False}, (V6,), False),
        "IPv4 is drained": ({"drain": DRAIN}, {}, (A,), True),
        "the whole cluster fails": ({"healthy": False}, {"healthy": False}, (), False),
    },
)
def test_an_ip_version_fails_only_while_the_other_one_works(ipv4, ipv6, failed, is_drained):
    cluster = ClusterDestinations((destination(A, **ipv4), destination(V6, **ipv6)))
    assert (cluster.failed_family(), cluster.failed_family_is_drained) == (failed, is_drained)
