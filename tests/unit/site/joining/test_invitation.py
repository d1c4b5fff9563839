# SPDX-License-Identifier: Apache-2.0
"""Whom an invitation admits, and what a join says about the fleet."""

import pytest

from gtm.renewal.signer.roster import Member, MemberState, Role, Roster
from gtm.site import SiteError
from gtm.site.joining.invitation import (
    Invitation,
    InvitationRequest,
    check_clock,
    check_version,
    invited_member,
    plan_invitation,
    quorum_warning,
)
from gtm.site.joining.reachability import evaluate_outbound

NEW = "198.51.100.99"


def member(name, number, role=Role.CONTROL, state=MemberState.ACTIVE, site=""):
    return Member(name=name, site=site or name, role=role, address=f"192.0.2.{number}", state=state)


def fleet(*members):
    return Roster("control.example.com").with_records(*members)


def plan(roster, name="new", address=NEW, **options):
    return plan_invitation(roster, InvitationRequest(name=name, address=address, **options))


EU, US, AP = member("eu", 1), member("us", 2), member("ap", 3, Role.TIE_BREAKER)


@pytest.mark.parametrize(
    ("roster", "options", "role"),
    [
        (fleet(EU), {}, Role.CONTROL),
        (fleet(EU, US, member("gw", 4, Role.GATEWAY)), {}, Role.CONTROL),
        (fleet(EU, US, AP), {}, Role.GATEWAY),
        (fleet(EU, US, member("ap", 3, state=MemberState.INVITED)), {}, Role.GATEWAY),
        (fleet(EU, US, member("ap", 3, state=MemberState.REMOVED)), {}, Role.CONTROL),
        (fleet(EU), {"site": "eu"}, Role.GATEWAY),
        (fleet(EU, US), {"role": Role.TIE_BREAKER}, Role.TIE_BREAKER),
    ],
)
def test_the_default_role_gives_three_sites_a_vote(roster, options, role):
    assert plan(roster, **options)[0].role is role


def test_a_repeated_invitation_keeps_its_role_and_corrects_its_address():
    third, _ = plan(fleet(EU, US))
    again, replaced = plan(fleet(EU, US, third), address="198.51.100.7")
    assert (again.role, again.generation, replaced) == (Role.CONTROL, 0, None)
    assert fleet(third, again).member("new").address == "198.51.100.7"


def test_an_interrupted_join_gets_a_new_token_for_the_same_claim():
    joining = member("us", 2, state=MemberState.JOINING)
    assert plan(fleet(EU, joining), "us", joining.address) == (joining, None)
    with pytest.raises(SiteError, match=r"joining the fleet.*--replace"):
        plan(fleet(EU, joining), "us")


def test_a_replacement_keeps_the_role_in_a_new_generation():
    invited, replaced = plan(fleet(EU, US, AP), "ap", AP.address, replace=True)
    assert (invited.role, invited.generation, invited.state) == (Role.TIE_BREAKER, 1, MemberState.INVITED)
    assert replaced == AP
    assert plan(fleet(EU, US, AP, invited), "ap", AP.address, replace=True)[1] is None


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"name": "us"}, "already in the fleet"),
        ({"address": US.address}, "is the address of us"),
        ({"replace": True}, "no VM new to replace"),
        ({"name": "us", "replace": True, "role": Role.GATEWAY}, "keeps the role control"),
    ],
)
def test_a_conflicting_invitation_is_rejected(options, message):
    with pytest.raises(SiteError, match=message):
        plan(fleet(EU, US), **options)


def test_a_token_admits_one_record_from_one_address_for_an_hour():
    invited, _ = plan(fleet(EU))
    invitation = Invitation(member=invited, secret_hash="", created_at_s=10_000)
    removed = invited.updated(state=MemberState.REMOVED)
    assert invited_member(invitation, fleet(invited), NEW, 13_599) == invited
    for roster, source, now_s, message in [
        (fleet(invited), NEW, 13_600, "expired"),
        (fleet(invited), NEW, 9_000, "expired"),
        (fleet(invited), "203.0.113.5", 10_000, r"came from 203\.0\.113\.5"),
        (fleet(removed), NEW, 10_000, "cancelled"),
        (fleet(removed, plan(fleet(removed))[0]), NEW, 10_000, "cancelled"),
        (fleet(invited.updated(role=Role.GATEWAY)), NEW, 10_000, "invited again"),
    ]:
        with pytest.raises(SiteError, match=message):
            invited_member(invitation, roster, source, now_s)


def test_clocks_and_versions_must_agree():
    check_clock(1020, 1000)
    check_version("etcd", "3.4.16", "3.4.23")
    with pytest.raises(SiteError, match="600 s behind"):
        check_clock(400, 1000)
    with pytest.raises(SiteError, match=r"install etcd 3\.4 here"):
        check_version("etcd", "3.5.0", "3.4.23")


def test_the_warning_names_the_sites_that_the_quorum_needs():
    assert "if eu or us is lost, you must run `gtm takeover`" in quorum_warning(fleet(EU, US))
    assert "tie-breaker" in quorum_warning(fleet(EU, US, member("ap", 3, state=MemberState.JOINING)))
    assert "if eu is lost" in quorum_warning(fleet(EU, US, member("eu2", 4, site="eu")))
    assert not quorum_warning(fleet(EU, US, AP))


def test_a_blocked_port_is_told_from_a_voter_that_is_down():
    gateway, voter = member("gw", 4, Role.GATEWAY), member("sa", 5)
    errors = {"192.0.2.2:2379": "timed out", "192.0.2.2:2380": "timed out"}
    with pytest.raises(SiteError, match="gw cannot connect to port 2379 of us"):
        evaluate_outbound(gateway, fleet(EU, US), errors, down=(), voting_urls=())
    assert len(evaluate_outbound(gateway, fleet(EU, US), errors, down=errors, voting_urls=())) == 1
    with pytest.raises(SiteError, match="gtm site remove us --lost"):
        evaluate_outbound(voter, fleet(EU, US), errors, down=errors, voting_urls=[EU.peer_url, US.peer_url])
    after_takeover = evaluate_outbound(voter, fleet(EU, US), errors, down=errors, voting_urls=[EU.peer_url])
    assert after_takeover == [f"us seems to be down, so {voter.name}'s access to it is untested"]


@pytest.mark.parametrize("change", [{"role": Role.GATEWAY}, {"site": "sa"}])
@pytest.mark.parametrize("replace", [False, True])
def test_a_pending_replacement_keeps_the_role_and_site_of_its_resources(change, replace):
    invited, _ = plan(fleet(EU, US), "us", replace=True)
    roster = fleet(EU, US, invited)
    with pytest.raises(SiteError, match="keeps the role control and the site us"):
        plan(roster, "us", replace=replace, **change)
    assert plan(roster, "us", "198.51.100.7", replace=replace)[0].address == "198.51.100.7"
