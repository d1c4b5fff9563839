# SPDX-License-Identifier: Apache-2.0
"""The previous release counts this release's votes on ingresses, and witnesses resume from stored votes."""

import json

import pytest

from gtm.store import codec, keys
from tests.simulation.ingress_fleet import REFUSED, IngressFleet, Response
from tests.upgrade.release import FIXTURES, SCRIPTS, old_release

pytestmark = pytest.mark.integration
SERVICES = ["a/a", "b/a", "c/a", "d/a"]
EU, OTHERS = "10.0.0.1", ["10.1.0.1", "10.2.0.1"]
STORED_VOTES = json.loads((FIXTURES / "0.7.0" / "ingress_outages.json").read_text())


def stored_records(fleet, *, with_votes=True):
    world = fleet.store.world
    records = {keys.document(key): each for key, each in world.documents.items()}
    records |= {keys.profile(name): each for name, each in world.profiles.items()}
    records |= {keys.heartbeat(name): each for name, each in world.heartbeats.items()}
    for key, reports in world.services.items():
        records |= {keys.service_report(name, key): each for name, each in reports.items()}
        if with_votes:
            records |= {keys.target_votes(name, key): each for name, each in world.target_votes[key].items()}
    return {key: codec.encode(each).decode() for key, each in records.items()}


async def healthy_for_old_planner(fleet):
    stdin = json.dumps(stored_records(fleet))
    return (await old_release().python(SCRIPTS / "ingress_quorum.py", stdin=stdin)).json()


async def votes_of_old_witness(records, *phases):
    stdin = json.dumps({"records": records, "phases": phases})
    return (await old_release().python(SCRIPTS / "ingress_witness.py", stdin=stdin)).json()


def passes(votes):
    decoded = (codec.decode(key, value.encode()) for key, value in votes.items())
    return {vote.targets[f"{EU} (ingress)"][EU].healthy for vote in decoded}


def upgrade_all_witnesses(fleet, old_votes):
    """Each witness starts again from the votes that the old release wrote."""
    for name in set(fleet.processes) - {"eu"}:
        fleet.store.commit({key.replace("dns-us", name): value.encode() for key, value in old_votes.items()})
    fleet.processes.clear()


async def test_an_old_planner_counts_new_votes():
    fleet = IngressFleet([])
    for name in SERVICES:
        fleet.export(name, path="/v1", backend=name)
    fleet.run(15)
    assert await healthy_for_old_planner(fleet) == {name: [EU, *OTHERS] for name in SERVICES}
    fleet.kill("eu")
    fleet.run(25)
    assert await healthy_for_old_planner(fleet) == dict.fromkeys(SERVICES, OTHERS)


@pytest.mark.parametrize(
    ("phases", "passed"),
    [
        ([{80: (301, 0), 443: (401, 0)}], True),
        ([{}, {80: (404, 0), 443: (404, 0)}], False),
        ([{80: (404, 0), 443: (404, 0)}, {80: (0, 0), 443: (404, 0)}], False),
        ([{80: (0, 0), 443: (200, 6)}, {80: (0, 0), 443: (200, 12)}], False),
    ],
    ids=["login", "404 after 200", "port 80 closed", "slow"],
)
async def test_an_upgrade_changes_no_answer(phases, passed):
    fleet = IngressFleet(SERVICES, port=80)
    at_eu = [{f"{EU}:{port}": response for port, response in phase.items()} for phase in phases]
    old_votes = await votes_of_old_witness(stored_records(fleet, with_votes=False), *at_eu)
    assert passes(old_votes) == {passed}
    upgrade_all_witnesses(fleet, old_votes)
    for port, (status, delay_s) in phases[-1].items():
        fleet.errors["eu", port] = Response(status, delay_s=delay_s) if status else REFUSED
    assert all(fleet.run(1) or fleet.served_by("eu") == (SERVICES if passed else []) for _ in range(45))


@pytest.mark.parametrize("failed_before", [False, True])
async def test_an_old_witness_continues_from_new_votes_and_a_new_one_from_its_votes(failed_before):
    fleet = IngressFleet(SERVICES)
    if failed_before:
        fleet.errors["eu"] = REFUSED
        fleet.run(20)
    old_votes = await votes_of_old_witness(stored_records(fleet), {f"{EU}:443": (0, 0)})
    assert passes(old_votes) == {False}
    fleet.errors["eu"] = REFUSED
    upgrade_all_witnesses(fleet, old_votes)
    assert all(fleet.run(1) or not fleet.served_by("eu") for _ in range(30))


def test_an_upgrade_during_an_outage_forgets_no_failure():
    fleet = IngressFleet(SERVICES)
    upgrade_all_witnesses(fleet, STORED_VOTES["HTTP 503"])
    fleet.errors["eu"] = REFUSED
    assert all(fleet.run(1) or not fleet.served_by("eu") for _ in range(40))
    fleet.errors.clear()
    fleet.run(90)
    assert fleet.served_by("eu") == SERVICES


def test_an_upgrade_moves_no_healthy_host_whose_port_80_has_closed():
    fleet = IngressFleet(SERVICES, port=80)
    assert passes(STORED_VOTES["port 80 closed"]) == {True}
    upgrade_all_witnesses(fleet, STORED_VOTES["port 80 closed"])
    fleet.errors |= {("eu", 80): REFUSED, ("eu", 443): Response(302)}
    assert all(fleet.run(1) or fleet.served_by("eu") == SERVICES for _ in range(40))
