# SPDX-License-Identifier: Apache-2.0
"""Which checks share a request, against real servers."""

import pytest

from gtm.model.document.health_check import HealthCheck
from gtm.monitor.checks.checker import request_identity
from gtm.monitor.checks.scheduler import CheckScheduler
from gtm.monitor.checks.settings import CheckSettings
from gtm.monitor.checks.target import CheckTarget
from tests.support.checked_servers import Site
from tests.support.waiting import until
from tests.unit.monitor.checks.test_scheduler import DOWN, HERE, Recorder

ONCE = {"interval": "1h", "timeout": "10m"}


def target(port=443, **fields):
    return CheckTarget(HealthCheck(**fields), HERE, port)


def identity(**fields):
    return request_identity(target(**fields), HERE)


@pytest.mark.parametrize(
    "difference",
    [
        {"host": "other.test"},
        {"path": "/other"},
        {"port": 8443},
        {"expect": {"body": "ok"}},
        {"timeout": "3s"},
        {"interval": "3s"},
        {"headers": [{"name": "Authorization", "valueFile": "b/token"}]},
        {"tls": {"insecureSkipVerify": True}},
        {"tls": {"caFile": "other.pem"}},
        {"tls": {"serverName": "other.test"}},
        {"tls": {"minValidity": "7d"}},
    ],
    ids=str,
)
def test_checks_that_differ_share_nothing(difference):
    fields = {"protocol": "HTTPS", "host": "a.test", "headers": [{"name": "Authorization", "valueFile": "a"}]}
    assert len({identity(**fields), identity(**fields, rise=9, fall=9), identity(**fields | difference)}) == 2


def test_the_host_matters_only_if_the_check_sends_it():
    assert identity(protocol="TCP", host="a.test") == identity(protocol="TCP", host="b.test")
    assert identity(protocol="TCP", tls={}, host="a.test") != identity(protocol="TCP", tls={}, host="b.test")


async def test_identical_checks_make_one_request_even_if_they_are_added_later():
    async with Site(DOWN).running() as site, Recorder().scheduler as scheduler:
        for count in (100, 200, 300):
            scheduler.update({n: target(site.port, fall=1, **ONCE) for n in range(count)})
            await until(
                lambda n=count: all(scheduler.results(key)[HERE].healthy is False for key in range(n))
            )
    assert len(site.requests) == 1


async def test_a_shared_check_runs_until_its_last_service_is_removed():
    seen = Recorder()
    async with Site().running() as site, seen.scheduler as scheduler:
        check = target(site.port, interval="50ms", timeout="10m")
        scheduler.update({"first": check, "second": check})
        await until(lambda: seen.outcomes)
        scheduler.change({}, ["first"])
        site.response = DOWN
        await until(lambda: scheduler.results("second")[HERE].healthy is False)
        scheduler.change({}, ["second"])
        assert scheduler._runner._checks == scheduler._runner._servers == {}


async def test_each_secret_gets_its_own_request(tmp_path):
    for name in "ab":
        (tmp_path / name).write_text(f"secret-{name}")
    scheduler = CheckScheduler(CheckSettings(secrets_dir=tmp_path), lambda _: None)
    async with Site().running() as site, scheduler:
        headers = {name: [{"name": "Authorization", "valueFile": name}] for name in "ab"}
        scheduler.update({name: target(site.port, headers=headers[name], **ONCE) for name in "ab"})
        await until(lambda: all(scheduler.results(name)[HERE].healthy for name in "ab"))
    assert sorted(request.partition(b"secret-")[2][:1] for request in site.requests) == [b"a", b"b"]
