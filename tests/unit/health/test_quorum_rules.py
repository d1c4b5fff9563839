# SPDX-License-Identifier: Apache-2.0
"""Each condition of the quorum, in a fleet where no other condition decides the result."""

import pytest

from gtm.health.quorum import (
    clusters_probed_by,
    counted_witnesses,
    electorate,
    lost_sites,
    tally,
    witnesses_isolated_by,
)
from gtm.model.document import Witness
from gtm.model.ledger import ClusterLedger, HeartbeatLoss, Withdrawal
from gtm.model.vote import WitnessHeartbeat
from gtm.model.world import World
from gtm.store import keys
from gtm.store.fold import restore_world
from tests.support.fleet_records import profile
from tests.support.targets import cluster, service

LOST = ClusterLedger(lost=Withdrawal(at=1.0))
SILENT = ClusterLedger(silent=HeartbeatLoss(at=1.0))


def fleet(*documents, ledgers=None, rounds=None):
    """Every witness has completed probe round 9, unless `rounds` says otherwise."""
    records = {keys.cluster_ledger(name): ledger for name, ledger in (ledgers or {}).items()}
    for document in documents:
        name = document.metadata.name
        completed = (rounds or {}).get(name, 9)
        records[keys.document(document.key)] = document
        records[keys.heartbeat(name)] = WitnessHeartbeat(
            instance="one", sequence=1, round=completed, connected_round=completed
        )
        if document.kind == "Cluster":
            records[keys.profile(name)] = profile(name)
    return restore_world(World(), records)


def active(name, region="eu", **spec):
    return cluster(name, region, **{"state": "active"} | spec)


def one_region_each(names, **options):
    return fleet(*(active(name, f"region-{name}") for name in names), **options)


def witness(name, site, **spec):
    return Witness.model_validate({"metadata": {"name": name}, "spec": {"site": site, "region": "eu"} | spec})


def vote_on_z(world, results, loss=None):
    roster = electorate(world)
    witnesses = counted_witnesses(roster, "z", "z", world.clusters()["z"].spec.locality.region)
    return tally(roster, witnesses, results.get, is_agent_silent=loss is not None, heartbeat_loss=loss)


@pytest.mark.parametrize(
    ("witnesses", "voters", "is_quorum"),
    [
        ("abcd", "ab", False),
        ("abcd", "abc", True),
        ("abcde", "ab", False),
        ("abcde", "abc", True),
        ("abcdef", "abc", False),
        ("abcdef", "abcd", True),
    ],
)
def test_votes_from_several_regions_are_a_quorum_only_above_half(witnesses, voters, is_quorum):
    result = vote_on_z(one_region_each(witnesses + "z"), dict.fromkeys(voters, False))
    assert result.has_unreachable_quorum is is_quorum


@pytest.mark.parametrize(("sites", "is_quorum"), [("aa", False), ("ab", True)])
def test_a_quorum_in_a_single_region_needs_two_sites(sites, is_quorum):
    world = fleet(active("z"), witness("one", sites[0]), witness("two", sites[1]))
    assert vote_on_z(world, {"one": False, "two": False}).has_unreachable_quorum is is_quorum


@pytest.mark.parametrize(
    ("ledgers", "state_of_two", "expected"),
    [
        ({}, "active", set()),
        ({"one": LOST}, "active", set()),
        ({"one": LOST, "two": SILENT}, "active", set()),
        ({"one": LOST, "two": LOST}, "active", {"fra"}),
        ({"one": LOST}, "leaving", {"fra"}),
        ({"two": LOST}, "leaving", set()),
    ],
)
def test_a_site_is_lost_only_when_all_of_its_active_clusters_are(ledgers, state_of_two, expected):
    world = fleet(active("one", site="fra"), active("two", site="fra", state=state_of_two), ledgers=ledgers)
    assert lost_sites(world, world.clusters()) == expected


def test_only_a_witness_that_is_not_silent_and_has_completed_a_round_may_vote():
    world = one_region_each("abcd", ledgers={"c": SILENT, "d": ClusterLedger()}, rounds={"a": 0, "b": 1})
    assert electorate(world).completed_round_by_voter == {"b": 1, "d": 9}


def test_a_witness_without_a_vote_does_not_hide_the_votes_after_it():
    result = vote_on_z(one_region_each("abcdz", rounds={"a": 0}), {"a": False, "b": False, "c": True})
    assert (result.voted_unreachable, result.voted_reachable) == (("b",), ("c",))
    assert result.counted_witness_count == 4


@pytest.mark.parametrize(("region_of_b", "counted"), [("us", ["a", "b", "c"]), ("ap", ["a", "b"])])
def test_a_silent_neighbour_is_not_counted_only_with_three_regions(region_of_b, counted):
    world = fleet(
        active("a", "us"), active("b", region_of_b), active("c"), active("z"), ledgers={"c": SILENT}
    )
    assert [each.name for each in counted_witnesses(electorate(world), "z", "z", "eu")] == counted


@pytest.mark.parametrize(
    ("rounds_at_loss", "completed", "may_vote"),
    [
        pytest.param({"a": 5}, 5, False, id="same round"),
        pytest.param({"a": 5}, 6, False, id="round that was running"),
        pytest.param({"a": 5}, 7, True, id="first whole round"),
        pytest.param({"a": 5}, 1, False, id="restarted, first round"),
        pytest.param({"a": 5}, 2, True, id="restarted, second round"),
        pytest.param({}, 1, False, id="new, first round"),
        pytest.param({}, 2, True, id="new, second round"),
    ],
)
def test_a_vote_on_a_silent_cluster_needs_a_whole_round_after_the_silence(
    rounds_at_loss, completed, may_vote
):
    world = one_region_each("az", rounds={"a": completed})
    result = vote_on_z(world, {"a": False}, HeartbeatLoss(at=1.0, rounds=rounds_at_loss))
    assert bool(result.voted_unreachable) is may_vote


@pytest.mark.parametrize(
    ("others", "isolated"),
    [
        ([], {"a"}),
        ([active("b")], set()),
        ([active("b", state="leaving")], {"a"}),
        ([witness("w", "ops")], {"a"}),
        ([witness("w", "ops", ready="192.0.2.1:8443")], set()),
    ],
)
def test_a_witness_is_isolated_when_no_other_site_could_answer_its_probes(others, isolated):
    world = fleet(active("a"), active("z"), *others)
    assert witnesses_isolated_by(world, ["z"]) - {"b"} == isolated


@pytest.mark.parametrize("state", ["joining", "leaving"])
def test_no_witness_probes_a_cluster_that_is_not_active(state):
    assert clusters_probed_by(fleet(active("a"), active("b"), active("c", state=state)), "a") == ("b",)


def test_a_cluster_with_only_targets_gives_a_witness_no_other_site_to_reach():
    documents = (active("fra"), service())
    world = restore_world(
        fleet(active("a"), active("z")), {keys.document(each.key): each for each in documents}
    )
    assert "a" in witnesses_isolated_by(world, ["z"])
