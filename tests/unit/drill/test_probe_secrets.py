# SPDX-License-Identifier: Apache-2.0
"""A probe's secrets, the certificates that it accepts, and the version gate of its fields."""

import pytest

from gtm.control.drills.admission import assess_drill
from gtm.drill.clients.network import open_client_network
from gtm.drill.clients.plan import DrillClientPlan, DrillProbePlan, DrillSite
from gtm.drill.clients.secret_rules import manager_rejection
from gtm.drill.http_traffic import HttpProbeTraffic
from gtm.model.document.added_fields import ADDED_IN
from gtm.model.document.drill_plan import CallPart, HttpProvider, ProbePart
from gtm.model.document.health_check import HealthCheck
from gtm.model.vote import WitnessHeartbeat
from gtm.model.world import World
from gtm.routing.compute import compute_plan
from tests.support.checked_servers import Ca, Site, server_context
from tests.support.drill_servers import drain_scenario

TOKEN = {"name": "X-Key", "valueFile": "token"}
CHECK = {"protocol": "HTTPS", "host": "origin.test", "headers": [TOKEN], "tls": {"caFile": "ca.pem"}}


def provider(**fields):
    return HttpProvider.model_validate(
        {"type": "http", "url": "https://api.shop.test/", "secretHeaders": [TOKEN]} | fields
    )


@pytest.mark.parametrize(
    ("service", "fields", "rejection"),
    [
        ("shop/api", {"tls": {"caFile": "ca.pem"}, "headers": {"Host": "origin.test"}}, ""),
        ("", {"secretHeaders": None}, ""),
        ("", {}, "no host of a service"),
        ("shop/api", {"secretHeaders": [TOKEN | {"valueFile": "other"}]}, "secret file other"),
        ("shop/api", {"secretHeaders": [TOKEN | {"valueFile": "ca.pem"}]}, "secret file ca.pem"),
        ("shop/api", {"tls": {"caFile": "token"}}, "secret file token"),
        ("shop/api", {"url": "http://api.shop.test/"}, "only over TLS"),
        ("shop/api", {"headers": {"Host": "api.shop.test", "host": "tenant.test"}}, "Host header"),
    ],
)
def test_a_manager_uses_secret_files_only_as_the_health_check_does(service, fields, rejection):
    found = manager_rejection(provider(**fields), service, [HealthCheck.model_validate(CHECK)])
    assert (rejection in found, bool(found)) == (True, bool(rejection))


@pytest.mark.parametrize(("target", "request_count"), [("127.0.0.1", 1), ("127.0.0.12", 0)])
async def test_a_secret_goes_only_to_an_address_of_the_service(tmp_path, target, request_count):
    (tmp_path / "token").write_text("hunter2")
    sites = (DrillSite(cluster="eu", addresses=(target,)),)
    probe_plan = DrillProbePlan(probe="page", service="shop/api", is_steered=True, sites=sites)
    async with Site().running() as site:
        probe = ProbePart(name="page", provider=provider(url=f"http://127.0.0.1:{site.port}/", timeout="30s"))
        plan = DrillClientPlan(probes=(probe_plan,), requests_per_second=8)
        traffic = HttpProbeTraffic([probe], plan, ["127.0.0.0/8"], secrets_dir=tmp_path)
        async with traffic.connected():
            await traffic.choose_clients()
    assert [b"X-Key: hunter2" in request for request in site.requests] == [True] * request_count


@pytest.mark.parametrize("has_alternative_name", [True, False])
async def test_a_certificate_that_has_the_host_only_in_its_common_name_is_rejected(
    tmp_path, has_alternative_name
):
    ca = Ca(tmp_path)
    certificate = ca.issue("api.shop.test", has_alternative_name=has_alternative_name)
    probe = ProbePart(name="page", provider=provider(secretHeaders=None, tls={"ca": ca.pem}, timeout="30s"))
    async with Site().running(tls=server_context(certificate)) as site, open_client_network() as network:
        result = await network.send(probe, "127.0.0.1", site.port)
    assert ("certificate" in result.error, result.status) == (
        (False, 200) if has_alternative_name else (True, 0)
    )


def test_a_rollback_cannot_send_a_secret():
    with pytest.raises(ValueError, match="secretHeaders: requires a probe"):
        CallPart(name="notify", provider=provider())


def test_a_scenario_waits_for_the_processes_that_cannot_read_it(monkeypatch):
    monkeypatch.setitem(ADDED_IN, "DrillPlan.spec.requestsPerSecond", "0.10.0")
    versions = {"old": "0.9.0", "new": "0.10.0.dev0"}
    beats = {name: WitnessHeartbeat(instance=name, sequence=1, version=versions[name]) for name in versions}
    world, spec = World().evolve(heartbeats=beats), drain_scenario("http://api.shop.test/")
    for rate in (None, 2):
        scenario = spec.model_copy(update={"requests_per_second": rate})
        assessment = assess_drill(
            world, compute_plan(world)[0], scenario, {}, etcd_connected=True, is_lab=False
        )
        assert any(text.endswith("cannot read it: old") for text in assessment.refusals) == bool(rate)
