# SPDX-License-Identifier: Apache-2.0
"""`gtm site list` claims only what it observed."""

import pytest

from gtm.cli.commands.site.list import list_vms
from gtm.renewal.signer.reports import Report
from gtm.renewal.signer.roster import Member, MemberState, Role, Roster
from gtm.site.overview import describe_fleet
from gtm.store.protocol import Listing
from gtm.takeover.member_state import MemberState as EtcdState


def _member(name, number, role=Role.CONTROL, **fields):
    defaults = {"site": name, "state": MemberState.ACTIVE, "certificates": (b"leaf",)}
    return Member(name=name, role=role, address=f"192.0.2.{number}", **defaults | fields)


EU, US, AP = _member("eu", 1), _member("us", 2), _member("ap", 3, Role.TIE_BREAKER)


def _etcd(*voters, has_quorum=True):
    urls = frozenset(voter.peer_url for voter in voters)
    return EtcdState(listing=Listing((), 1, 1), voters=urls, responds=True, has_quorum=has_quorum)


def _describe(probes, *others, reports=()):
    roster = Roster("control.test").with_records(*probes, *others)
    by_name = {
        name: Report(
            name=name,
            generation=0,
            signer_now_s=1000 - age_s,
            roster_digest=digest or roster.digest,
            version="1.0",
        )
        for name, digest, age_s in reports
    }
    overview = describe_fleet(roster, by_name, probes, 1000)
    return overview, {vm.name: vm for vm in overview.vms}


def test_three_healthy_sites_need_no_note():
    overview, vms = _describe(
        dict.fromkeys((EU, US, AP), _etcd(EU, US, AP)), _member("edge", 4, Role.GATEWAY)
    )
    assert (overview.has_quorum, overview.notes) == (True, ())
    assert {name for name, vm in vms.items() if vm.has_vote} == {"eu", "us", "ap"}


@pytest.mark.parametrize("state", [MemberState.INVITED, MemberState.JOINING])
def test_two_voters_need_a_takeover_until_the_third_has_its_vote(state):
    overview, vms = _describe(dict.fromkeys((EU, US), _etcd(EU, US)), AP.updated(state=state))
    (note,) = overview.notes
    assert "gtm takeover" in note
    assert "tie-breaker" in note
    assert vms["ap"].has_vote is False


def test_two_voters_at_one_site_are_named():
    second = _member("eu-2", 4, site="eu")
    overview, _ = _describe(dict.fromkeys((EU, second, US), _etcd(EU, second, US)))
    assert overview.notes == ("2 of 3 voters are at eu, so losing it needs `gtm takeover`.",)


def test_a_lost_quorum_names_the_silent_voter():
    overview, vms = _describe({EU: None, US: _etcd(EU, US, has_quorum=False)})
    assert (overview.has_quorum, vms["eu"].has_vote, vms["eu"].etcd_responds) == (False, True, False)
    assert "no response from etcd on eu" in overview.notes[0]
    assert "routing is frozen" in overview.notes[1]


def test_votes_are_unknown_if_only_a_learner_responds():
    overview, vms = _describe({EU: None, US: _etcd(has_quorum=False)})
    assert (overview.has_quorum, vms["eu"].has_vote, vms["us"].has_vote) == (None, None, None)


def test_after_a_takeover_the_member_with_a_quorum_decides():
    overview, vms = _describe({EU: _etcd(EU, US, has_quorum=False), US: _etcd(US)})
    assert vms["eu"].has_vote is False
    assert "gtm rejoin eu" in overview.notes[-1]


def test_versions_and_rosters_come_only_from_the_vms_own_reports():
    reused = _member("edge", 4, Role.GATEWAY, generation=1)
    reports = [("eu", "", 10), ("us", "older", 900), ("edge", "", 10)]
    overview, vms = _describe(dict.fromkeys((EU, US, AP), _etcd(EU, US, AP)), reused, reports=reports)
    assert {name: (vm.version, vm.has_current_roster) for name, vm in vms.items()} == {
        "eu": ("1.0", True),
        "us": ("1.0", False),
        "ap": (None, None),
        "edge": (None, None),
    }
    assert [note.partition(".")[0] for note in overview.notes] == ["us has stopped reporting"]


def test_the_table_has_a_line_for_each_vm_and_each_note(monkeypatch, capsys):
    overview, _ = _describe({EU: None, US: _etcd(EU, US, has_quorum=False)}, reports=[("us", "", 10)])

    async def observe(_):
        return overview

    monkeypatch.setattr("gtm.cli.commands.site.list.observe_fleet", observe)
    monkeypatch.setattr("gtm.cli.commands.site.list.pending_restart_notes", lambda _: [])
    monkeypatch.setenv("COLUMNS", "200")
    list_vms()
    assert [" ".join(line.split()) for line in capsys.readouterr().out.splitlines()[1:]] == [
        "eu eu control 192.0.2.1 active yes unknown unknown unknown",
        "us us control 192.0.2.2 active yes 1.0 current 10 s ago",
        "",
        *overview.notes,
    ]
