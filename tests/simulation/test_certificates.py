# SPDX-License-Identifier: Apache-2.0
"""Gateways whose certificate for the host expires."""

from itertools import groupby

import pytest

from tests.simulation.generator import generate_certificates
from tests.simulation.properties import violations
from tests.simulation.run import simulate
from tests.simulation.scenario import Incident, Scenario, Site

EXPIRY = Incident("no-certificate", 20, 40, "c1")


def answered(*incidents, **settings):
    """Return the clusters that DNS names in the first 90 s, once for each change."""
    sites = Site("c1", "eu"), Site("c2", "us")
    scenario = Scenario(sites, incidents, strategy="failover", order=("c1", "c2"), public_share=1, **settings)
    run = simulate(scenario, gtm_only=True)
    history = ("+".join(dict(tick.routes.answers["eu", 4].shares)) for tick in run.ticks[:90])
    return [clusters for clusters, _ in groupby(history)]


def test_clients_leave_and_return_without_a_failback_or_a_ramp():
    assert answered(EXPIRY, failback="manual") == ["c1", "c2", "c1"]


def test_a_standby_that_waits_for_failback_gets_no_clients():
    assert answered(Incident("crash", 2, 8, "c2"), EXPIRY, failback="manual") == ["c1"]


@pytest.mark.parametrize(("failback", "expected"), [("manual", ["c1", "c2"]), ("auto", ["c1", "c2", "c1"])])
def test_a_wait_for_failback_outranks_the_expired_certificate_of_the_serving_site(failback, expected):
    """This costs requests that frozen routing serves, but only the operator knows that c1 may serve again."""
    incidents = Incident("no-certificate", 2, 180, "c2"), Incident("crash", 10, 20, "c1")
    assert answered(*incidents, failback=failback) == expected


def test_the_silence_of_an_agent_moves_nothing():
    assert answered(Incident("agent-lost", 5, 80, "c1"), EXPIRY) == ["c1"]
    assert answered(EXPIRY, Incident("agent-lost", 30, 80, "c1")) == ["c1", "c2"]


@pytest.mark.parametrize("seed", range(3))
def test_generated_incidents_violate_no_invariant(seed):
    scenario = generate_certificates(seed)
    assert violations(simulate(scenario)) == [], scenario.story()
