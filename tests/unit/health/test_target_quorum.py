# SPDX-License-Identifier: Apache-2.0
"""The quorum that removes a target's address and brings it back, in tables."""

import pytest

from gtm.health.target_quorum import FleetTargetVoters, ServiceVotes, target_voters
from gtm.model.document import GlobalServiceSpec
from gtm.model.vote import AddressVote, TargetVotes
from tests.support.tables import rows
from tests.support.targets import fleet, silenced

ADDRESS = "192.0.2.1"
VOTES = {
    "+": AddressVote(True),
    "-": AddressVote(False),
    "p": AddressVote(True, provisional=True),
    "f": AddressVote(False, provisional=True),
    "s": AddressVote(False),
    "e": AddressVote(False, fails_only_min_validity=True),
}


def decide(sites, *, has_failed=False, **fields):
    """Each word is a site, and each letter a witness.

    `p` and `f` are provisional, `s` is silent, and `e` sees only a certificate that expires too soon.
    """
    letters = {
        f"{site}/{index}": letter
        for site, word in enumerate(sites.split())
        for index, letter in enumerate(word)
    }
    voters = FleetTargetVoters(
        site_by_witness={name: name.partition("/")[0] for name in letters},
        voting_witnesses=frozenset(name for name, letter in letters.items() if letter != "s"),
        is_single_site=len(sites.split()) == 1,
    )
    votes = {name: TargetVotes(targets={ADDRESS: {ADDRESS: VOTES[each]}}) for name, each in letters.items()}
    spec = {
        "hosts": ["web.example.com"],
        "targets": [{"cluster": "eu", "address": ADDRESS}],
        "healthCheck": {"protocol": "HTTP", "port": 80},
    }
    service = ServiceVotes(
        GlobalServiceSpec.model_validate(spec | fields), voters, votes, [ADDRESS] if has_failed else []
    )
    (destination,) = service.target_destinations()["eu"].all
    return destination


@pytest.mark.parametrize(
    ("sites", "leaves", "returns"),
    [
        ("+ +", False, True),
        ("- +", False, True),
        ("- -", True, False),
        ("- - +", True, False),
        ("- - + +", False, True),
        ("- - - + +", True, False),
        ("- - - + + +", False, True),
        ("--- +", False, True),
        ("-- s", False, False),
        ("+ s s", False, True),
        ("s s", False, False),
        ("-+ -", False, True),
        ("--+ -", True, False),
        ("-", True, False),
        ("-+", False, True),
        ("s", False, False),
    ],
)
def test_an_address_leaves_on_a_majority_of_sites_and_returns_on_a_tie(sites, leaves, returns):
    assert decide(sites).healthy is not leaves
    assert decide(sites, has_failed=True).healthy is returns


def test_a_single_site_does_not_decide_alone_if_the_service_holds():
    assert decide("-", routing={"withoutQuorum": "hold"}).healthy


@pytest.mark.parametrize(
    ("sites", "has_failed", "is_provisional", "has_passing_majority"),
    [
        ("", False, False, False),
        ("s s", False, True, False),
        ("p p", False, True, False),
        ("+ p", False, False, False),
        ("+ -", False, False, False),
        ("+ + -", False, False, True),
        ("- f", False, True, False),
        ("- f", True, False, False),
        ("- - f", False, False, False),
        ("- - f + +", False, True, False),
    ],
)
def test_provisional_votes_confirm_nothing(sites, has_failed, is_provisional, has_passing_majority):
    destination = decide(sites, has_failed=has_failed)
    assert destination.is_health_provisional is is_provisional
    assert destination.has_passing_majority is has_passing_majority


@pytest.mark.parametrize(
    ("sites", "is_serving"),
    [
        pytest.param("e e", True, id="all sites see only the expiry"),
        pytest.param("- -", False, id="no site sees only the expiry"),
        pytest.param("e +", False, id="the address is still healthy"),
        pytest.param("e -", True, id="the sites are tied"),
        pytest.param("e - -", False, id="most sites see another failure"),
        pytest.param("e - +", True, id="a pass counts for the address"),
        pytest.param("e- -", True, id="the witnesses at one site are tied"),
        pytest.param("e-- -", False, id="most witnesses at each site see another failure"),
        pytest.param("eee - -", False, id="witnesses at one site count as one"),
    ],
)
def test_an_address_with_an_expiring_certificate_serves_unless_most_sites_see_it_fail(sites, is_serving):
    assert decide(sites).fails_only_min_validity is is_serving


def test_votes_do_not_count_without_a_health_check():
    assert decide("- -", healthCheck=None).healthy


@rows(
    ("sites", "voting"),
    {"the only witness still votes": ("a", {"w-a"}), "one of two loses its vote": ("ab", {"w-b"})},
)
def test_a_witness_without_a_heartbeat(sites, voting):
    assert target_voters(silenced(fleet(sites=sites), "a")).voting_witnesses == voting
