# SPDX-License-Identifier: Apache-2.0
"""What a drill probes, which secrets it sends where, and how fast, against a real nginx."""

import json

import pytest

from tests.integration.dns_guides.shell import needs
from tests.support.drill_sites import HOST, SITES, URL
from tests.support.nginx_sites import APEX, API, IPV6, TOKEN, NginxSites
from tests.support.peer_nodes import reports_of, write_on_both

pytestmark = [*needs("dig", "openssl", "unbound", "nginx"), pytest.mark.faults]
WEB = f"--without eu --ca-file ca.pem --url {URL}"
BOTH = f"{WEB} --url https://{API}/orders --secret-header '{API}=Authorization: Bearer @secrets/token'"


@pytest.fixture
async def sites(shell):
    for address in IPV6.values():
        await shell.output(f"ip address add {address}/128 dev lo nodad")
    return NginxSites(shell)


async def survivors(shell, flags, code):
    ran = await shell.run(f"gtm drill plan --probe -o json {flags}", "ns1")
    assert ran.code == code, ran
    return [(each["result"], each["address"], each["detail"]) for each in json.loads(ran.out)["survivors"]]


async def test_an_unprobed_service_a_maintenance_page_and_a_missing_certificate_are_rejected(shell, sites):
    sites.certificates["us", APEX] = sites.ca.issue("old.test")
    shell.write("us/cart", "Down for maintenance")
    async with sites.nginx(), sites.gtm():
        ran = await shell.run(f"gtm drill run --yes {WEB}", "ns1")
        assert (ran.code, "shop/api" in ran.err) == (3, True), ran
        assert f"gtm drill run --yes {WEB} --service shop/web" in ran.err
        assert "(1 service unprobed)" in await shell.output(f"gtm drill plan {WEB} --allow-unprobed", "ns1")

        both_families = [SITES["us"], IPV6["us"]]
        results = await survivors(shell, f"{WEB} --service shop/web --expect-body 'Your cart'", 3)
        assert results == [("failed", address, "body lacks the expected text") for address in both_families]

        results = await survivors(shell, f"{WEB} --service shop/web", 3)
        assert [
            address for result, address, text in results if result == "failed" and f"for {APEX}," in text
        ] == both_families
        assert [result for result, _, text in results if "wildcard" in text] == ["not-tested"]


async def test_an_address_that_only_its_check_address_vouches_for_must_accept_connections(shell, sites):
    closed, unroutable = SITES["ap"], "2001:db8:1::12"
    more = [{"cluster": "us", "address": each, "checkAddress": SITES["us"]} for each in (closed, unroutable)]
    async with sites.nginx(), sites.gtm(more):
        results = await survivors(shell, f"{WEB} --service shop/web", 3)
    assert ("failed", closed, "port 443: connection refused") in results
    assert [(result, "no IPv6 route" in text) for result, at, text in results if at == unroutable] == [
        ("not-tested", True)
    ]


async def test_the_default_rate_passes_the_limit_and_the_token_goes_only_to_the_api(shell, sites):
    async with sites.nginx(), sites.gtm():
        flags = f"{BOTH} --expect-body '{HOST}=Your cart' --url https://{API}/away --expect-status https://{API}/away=302"
        printed = await shell.output(f"gtm drill plan {flags} --print-scenario", "ns1")
        printed += await shell.output(f"gtm drill run {flags} --yes --report r.json --report r.html", "ns1")
        history = await shell.output("gtm drill history && gtm audit && cat r.json r.html log", "ns1")
        history += await shell.output("gtm drill history && gtm audit && cat log", "ns2")
    assert TOKEN not in printed + history
    report = json.loads(shell.path("ns1/r.json").read_text())
    assert any("can go unnoticed" in line for line in report["not_tested"])
    assert {status for _, _, _, status, _ in sites.requests()} == {"200", "302"}
    assert {host for _, host, _, _, header in sites.requests() if TOKEN in header} == {API}


async def test_the_survivors_get_a_literal_header_that_the_output_redacts(shell, sites):
    provider = {"type": "http", "url": f"https://{API}/orders", "tls": {"ca": sites.ca.pem}}
    provider["headers"] = {"Authorization": f"Bearer {TOKEN}"}
    plan = json.loads(scheduled("literal", "token"))
    del plan["spec"]["schedule"]
    plan["spec"]["steady-state-hypothesis"]["probes"][0]["provider"] = provider
    shell.write("ns1/literal.json", json.dumps(plan["spec"]))
    async with sites.nginx(), sites.gtm():
        write_on_both(shell, "gtm.yaml", f"{shell.path('ns1/gtm.yaml').read_text()}\n---\n{json.dumps(plan)}")
        await shell.until_output("gtm get drillplan", "literal", "ns1")
        for source in ("literal", "literal.json"):
            assert ("passed", SITES["us"], "HTTP 200") in await survivors(shell, source, 0)


async def test_a_drill_that_is_rate_limited_before_the_fault_is_rejected(shell, sites):
    async with sites.nginx(rate=2, burst=8), sites.gtm():
        ran = await shell.run(f"gtm drill run {WEB} --service shop/web --rate 20 --yes -o json", "ns1")
    report = json.loads(ran.out)
    assert (ran.code, "HTTP 429" in report["why"], "--rate" in report["why"]) == (3, True, True), report[
        "why"
    ]
    assert not any(event["what"].startswith("phase") for event in report["events"])


def scheduled(name, file):
    header = {"name": "Authorization", "prefix": "Bearer ", "valueFile": file}
    provider = {
        "type": "http",
        "url": f"https://{API}/orders",
        "timeout": "30s",
        "headers": {"X-Key": "literal-key"},
    }
    provider |= {"secretHeaders": [header], "tls": {"caFile": "ca.pem"}}
    spec = {
        "title": name,
        "steady-state-hypothesis": {"probes": [{"name": "orders", "provider": provider}]},
        "method": [{"name": "drain", "provider": {"fault": "drain", "cluster": "eu", "service": "shop/api"}}],
        "phases": [{"hold": "1s"}],
        "schedule": {
            "days": ["mon", "tue", "wed", "thu", "fri", "sat", "sun"],
            "earliest": "00:00",
            "latest": "23:59",
        },
    }
    return json.dumps(
        {"apiVersion": "gtm.internal/v1alpha1", "kind": "DrillPlan", "metadata": {"name": name}, "spec": spec}
    )


async def test_a_manager_reads_only_the_secret_files_of_the_health_check(shell, sites):
    async with sites.nginx(), sites.gtm():
        services = shell.path("ns1/gtm.yaml").read_text()
        for file, outcome in (("other", "refused"), ("token", "passed")):
            write_on_both(shell, "gtm.yaml", f"{services}\n---\n{scheduled(file, file)}")
            await shell.until_output("gtm drill history -o json", f'"outcome": "{outcome}"', "ns1")
        printed = json.dumps([await reports_of(shell, name) for name in ("other", "token")])
        printed += (await shell.run("gtm drill plan token -o json", "ns1")).out
        assert "does not use the secret file other" in printed
        assert ("X-Key" in printed, "literal-key" in printed) == (True, False)
        ran = await shell.run("gtm drill plan token --probe", "ns1")
        assert (ran.code, "--secrets-dir: is required" in ran.err) == (2, True), ran
    assert {header for _, _, path, _, header in sites.requests() if path == "/orders"} == {f"Bearer {TOKEN}"}
