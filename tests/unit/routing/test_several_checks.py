# SPDX-License-Identifier: Apache-2.0
"""`healthChecks` and `minimumChecks`: validation, the combined vote, and the features that read checks."""

from itertools import product

import msgspec
import pydantic
import pytest

from gtm.control.writes.check_secrets import check_secret_owners
from gtm.drill.clients.secret_rules import manager_rejection
from gtm.drill.scenarios.health_probe import health_probe
from gtm.health.combined_checks import combined_votes
from gtm.health.target_quorum import with_provisional_passes
from gtm.model.check_failure import FailureKind
from gtm.model.document.drill_plan import HttpProvider
from gtm.model.vote import AddressVote, CheckVotes, TargetVotes
from gtm.routing.compute import compute_plan
from gtm.routing.inputs.fleet import fleet_inputs_of
from gtm.routing.simulation.losses import _fail_targets
from gtm.routing.simulation.site_loss import assess_loss
from tests.support.targets import FRA1, FRA2, NYC, WEB, answers, checks_of, fleet, service

DATABASE = "10.0.0.5"
CHECKS = [{"name": "web", "path": "/healthz"}, {"name": "db", "protocol": "TCP", "port": 5432}]
PASS, FAIL = AddressVote(True), AddressVote(False, "connect refused", failure_kind="no-response")


def several(fra=(), nyc=(), routing=None, **spec):
    targets = [
        {"cluster": "fra", "address": FRA1, **dict(fra)},
        {"cluster": "nyc", "address": NYC, **dict(nyc)},
    ]
    spec = {"targets": targets, "healthCheck": None, "healthChecks": CHECKS} | spec
    return service({"order": ["fra", "nyc"]} | (routing or {}), **spec)


def db_at(address):
    return {"checks": {"db": {"address": address}}}


@pytest.mark.parametrize(
    ("fields", "error"),
    [
        ({"healthCheck": {}}, "healthChecks: conflicts with healthCheck"),
        ({"healthChecks": [*CHECKS, CHECKS[0]]}, r"healthChecks\[2\].name: web is listed twice"),
        ({"healthChecks": [{"name": "db", "protocol": "TCP"}]}, r"healthChecks\[0\].port: is missing"),
        ({"minimumChecks": 3}, "minimumChecks: is 3, but healthChecks has only 2"),
        ({"minimumChecks": 0}, "greater than or equal to 1"),
        ({"minimumChecks": 1, "healthChecks": None, "healthCheck": {}}, "requires healthChecks"),
        ({"fra": {"checks": {"wbe": {"port": 1}}}}, r"targets\[0\].checks.wbe: .*did you mean web\?"),
        ({"fra": {"checks": {"db": {}}}}, "changes nothing"),
        ({"fra": {"checkAddress": DATABASE}}, "write checks.NAME.address"),
        ({"fra": {"port": 81}}, "write checks.NAME.port"),
        ({"fra": {"check": False, **db_at(DATABASE)}}, "no effect with check: false"),
        ({"fra": db_at(DATABASE), "healthChecks": None}, "checks: requires healthChecks"),
        ({"fra": {"address": "lb.test", **db_at(DATABASE)}, "healthChecks": CHECKS[1:]}, "the target itself"),
        ({"minimumChecks": 1, "routing": {"singleActive": "healthCheck"}}, "would let a replica pass"),
        ({"routing": {"singleActive": "leader"}}, "leader does not support several checks"),
    ],
)
def test_a_mistake_is_rejected(fields, error):
    with pytest.raises(pydantic.ValidationError, match=error):
        several(**fields)


def test_a_target_sends_one_check_to_another_address():
    resource = several({"checks": {"db": {"address": DATABASE, "port": 6432}}})
    checks = checks_of(fleet(resource))
    assert [(each.name, each.address_or_host_name, each.port) for each in checks] == [
        ("web", FRA1, 80),
        ("db", DATABASE, 6432),
        ("web", NYC, 80),
        ("db", NYC, 5432),
    ]


@pytest.mark.parametrize("minimum", [1, 2, 3])
def test_a_check_that_cannot_run_never_decides(minimum):
    outcomes = {
        True: CheckVotes(results={FRA1: PASS}),
        False: CheckVotes(results={FRA1: FAIL}),
        None: CheckVotes(errors={FRA1: "no secret"}),
    }
    for results, previous in product(product(outcomes, repeat=3), ({}, {FRA1: PASS}, {FRA1: FAIL})):
        checks = {name: outcomes[result] for name, result in zip("abc", results, strict=True)}
        possible = {results.count(True) + extra >= minimum for extra in range(results.count(None) + 1)}
        votes = combined_votes(checks, 3 - minimum, previous, FRA1, is_resolved=False)
        assert [vote.healthy for vote in votes.values()] == (list(possible) if len(possible) == 1 else [])


def test_each_address_of_a_host_name_shares_the_check_of_the_database():
    def votes(database, previous=()):
        web = CheckVotes(results={FRA1: PASS, FRA2: FAIL})
        checks = {"web": web, "db": CheckVotes(checked_at="db.test", **database)}
        return combined_votes(checks, 0, dict(previous), "lb.test", is_resolved=True)

    passing = votes({"results": {"10.0.0.1": FAIL, "10.0.0.2": PASS}})
    assert [(each.healthy, each.reason) for each in passing.values()] == [
        (True, ""),
        (False, "check web: connect refused"),
    ]
    failing = votes({"results": {DATABASE: FAIL}})
    assert [each.failure.kind for each in failing.values()] == [FailureKind.OTHER, FailureKind.NO_RESPONSE]
    unknown = votes({"errors": {DATABASE: "no secret"}}, passing)
    assert unknown == passing | {FRA1: AddressVote(True, provisional=True)}


def test_an_old_saved_pass_of_each_check_is_provisional():
    checks = {"web": CheckVotes(results={FRA1: PASS}), "db": CheckVotes(results={FRA1: FAIL})}
    old = with_provisional_passes(TargetVotes(checks={FRA1: checks}))
    assert old.results_of(FRA1, "web") == {FRA1: msgspec.structs.replace(PASS, provisional=True)}
    assert old.results_of(FRA1, "db") == {FRA1: FAIL}


@pytest.mark.parametrize(
    ("fields", "is_detected"),
    [
        ({}, True),
        ({"minimumChecks": 1, "fra": db_at(DATABASE)}, True),
        ({"fra": db_at(DATABASE), "nyc": db_at(DATABASE)}, True),
        ({"minimumChecks": 1, "fra": db_at(DATABASE), "nyc": db_at(DATABASE)}, False),
        ({"minimumChecks": 1, "fra": db_at(NYC)}, False),
    ],
)
def test_a_lost_site_is_not_detected_through_a_check_that_survives_it(fields, is_detected):
    world = fleet(several(**fields))
    verdict = assess_loss(fleet_inputs_of(world), compute_plan(world)[0], ["fra"])
    assert ["minimumChecks" in str(gap) for gap in verdict.undetected] == [True] * (not is_detected)


def test_whatif_fails_a_target_whose_check_goes_to_the_lost_site():
    targets = [
        {"cluster": "fra", "address": FRA1},
        {"cluster": "ams", "address": FRA2, **db_at(FRA1)},
        {"cluster": "nyc", "address": NYC},
    ]
    world = fleet(several(targets=targets, routing={"order": ["fra", "ams", "nyc"]}))
    assert list(answers(_fail_targets(world, fleet_inputs_of(world), WEB, ["fra"]))) == ["nyc"]


def test_every_check_must_own_its_secrets():
    monitor = {"name": "monitor", "headers": [{"name": "X-Key", "valueFile": "bank/token"}]}
    (finding,) = check_secret_owners(fleet(), [several(healthChecks=[*CHECKS, monitor])])
    assert "spec.healthChecks[2].headers" in str(finding)


def test_a_drill_sends_no_secret_of_a_tls_check_in_plain_text():
    token = {"name": "X-Key", "valueFile": "shop/token"}
    spec = several(healthChecks=[*CHECKS, {"name": "api", "protocol": "HTTPS", "headers": [token]}]).spec
    probe = HttpProvider.model_validate(
        {"type": "http", "url": "http://web.shop.test/", "secretHeaders": [token]}
    )
    assert "only over TLS" in manager_rejection(probe, "shop/web", list(spec.checks.values()))


@pytest.mark.parametrize(
    ("fields", "expected"),
    [
        ({"fra": db_at(DATABASE)}, "http://web.shop.test/healthz"),
        ({"minimumChecks": 1}, "minimumChecks"),
        ({"healthChecks": [*CHECKS, {"name": "api"}]}, "2 of its health checks"),
    ],
)
def test_a_drill_copies_a_check_only_if_the_choice_is_clear(fields, expected):
    resource = several(**fields)
    assert expected in str(health_probe(compute_plan(fleet(resource))[0], "shop/web", resource.spec, "fra"))
