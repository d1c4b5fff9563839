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


async def healthy_for_old_planner(fleet):
    world = fleet.store.world
    records = {keys.document(key): each for key, each in world.documents.items()}
    records |= {keys.profile(name): each for name, each in world.profiles.items()}
    records |= {keys.heartbeat(name): each for name, each in world.heartbeats.items()}
    for key, reports in world.services.items():
        records |= {keys.service_report(name, key): each for name, each in reports.items()}
        records |= {keys.target_votes(name, key): each for name, each in world.target_votes[key].items()}
    encoded = {key: codec.encode(each).decode() for key, each in records.items()}
    return (await old_release().python(SCRIPTS / "ingress_quorum.py", stdin=json.dumps(encoded))).json()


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
