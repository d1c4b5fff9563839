# SPDX-License-Identifier: Apache-2.0
"""The verdict table: each drill must not pass with its fault, and must pass once the fault is removed.

Two `gtm up` peers serve the zone. The web servers send no gtm header, and the system's resolver is Unbound.
"""

import json
import textwrap

import pytest

from tests.integration.dns_guides.servers import nsd
from tests.integration.dns_guides.shell import needs
from tests.support.drill_sites import (
    HOST,
    NAME_SERVERS,
    NS1,
    NS2,
    OTHER_HOST,
    SITES,
    Sites,
    manifest,
    name_server,
    resolver,
    run_drill,
    scenario,
)
from tests.support.peer_nodes import own_service, peer_nodes, reports_of, write_on_both
from tests.support.waiting import until_answered

pytestmark = needs("dig", "nsd", "openssl", "unbound")
slow = pytest.mark.faults


async def assert_passes(shell, text):
    ran, report = await run_drill(shell, text)
    assert ran.code == 0, ran.out + ran.err
    assert report["times"]["moved_99"] is not None
    assert report["requests"]["total"] > 100
    return report


async def assert_rejected_before_the_fault(shell, text, *words):
    ran, report = await run_drill(shell, text)
    output = " ".join((ran.out + ran.err).split())
    assert ran.code == 3, output
    assert [word for word in words if word not in output] == [], output
    assert not any(event["what"].startswith("phase") for event in (report or {}).get("events", ()))


async def test_a_survivor_that_fails_its_page_rejects_the_drill_before_any_traffic_moves(shell):
    async with own_service(shell) as sites:
        await sites.set_fault("us", "503")
        await assert_rejected_before_the_fault(shell, scenario(), "us (192.0.2.12)", "HTTP 503")
        for node in NAME_SERVERS:
            assert "drill-phase" not in await shell.output("gtm audit", node)

        probed = await shell.run("gtm drill plan drill.yaml --probe", "ns1")
        assert (probed.code, "HTTP 503" in probed.out) == (3, True), probed
        await sites.set_fault("us", None)
        assert "HTTP 200" in await shell.output("gtm drill plan drill.yaml --probe", "ns1")


@slow
@pytest.mark.parametrize(
    ("fault", "words"),
    [
        ("503", "HTTP 503"),
        ("wrong certificate", "certificate"),
        ("hang", "no response in time"),
        ("closed port", "port 443: connection refused"),
    ],
)
async def test_a_broken_survivor(shell, fault, words):
    async with own_service(shell) as sites:
        await sites.set_fault("us", fault)
        text = scenario(timeout="5s") if fault == "hang" else scenario()
        await assert_rejected_before_the_fault(shell, text, "us (192.0.2.12)", words)

        await sites.set_fault("us", None)
        await assert_passes(shell, scenario())
        assert sites.requests["us"] > 20


@slow
async def test_only_one_regions_clients_reach_the_broken_site(shell):
    async with own_service(shell, manifest(has_regions=True)) as sites:
        await sites.set_fault("ap", "503")
        await assert_rejected_before_the_fault(shell, scenario(), "ap (192.0.2.13)", "HTTP 503")

        await sites.set_fault("ap", "overload")
        ran, report = await run_drill(shell, scenario())
        assert (ran.code, "HTTP 503 at ap" in report["why"]) == (4, True), ran.out + ran.err
        assert "secret details" not in json.dumps(report)

        await sites.set_fault("ap", None)
        await shell.until_output("gtm drill plan drill.yaml", directory="ns1")
        await assert_passes(shell, scenario())
        assert min(sites.requests["us"], sites.requests["ap"]) > 20


@slow
async def test_the_ttl_outlasts_the_drill(shell):
    async with own_service(shell, manifest(ttl_s=15)):
        await assert_rejected_before_the_fault(shell, scenario(), "TTL", "hold")
        report = await assert_passes(shell, scenario(hold="25s"))
        assert report["times"]["moved_99"] > 10, "the clients must keep their cached answers"


@slow
@pytest.mark.parametrize("expect", ["{moved: 1m}", "{failedShare: 0.1%}"])
async def test_a_resolver_keeps_its_answer_beyond_the_ttl(shell, expect):
    async with Sites(shell).running(), peer_nodes(shell):
        async with resolver(shell, min_ttl_s=3600):
            ran, _ = await run_drill(shell, scenario(expect=expect))
            assert (ran.code, "system resolver" in ran.out) == (1, True), ran.out + ran.err
        async with resolver(shell):
            await assert_passes(shell, scenario(expect=expect))


@slow
@pytest.mark.parametrize("expect", ["{moved: 1m}", "{failedShare: 0.1%}"])
async def test_one_of_two_name_servers_keeps_answering_the_drained_site(shell, expect):
    """The nodes are not peers."""
    async with Sites(shell).running(), name_server(shell, manifest()), resolver(shell, nodes=["ns1"]):
        async with name_server(shell, manifest(), NS2, "ns2", "--api-listen 127.0.0.1:8481"):
            await assert_rejected_before_the_fault(shell, scenario(expect=expect), NS2, "peers:")
            ran, _ = await run_drill(shell, scenario(expect=expect), "--force")
            assert (ran.code, NS2 in ran.out) == (1, True), ran.out + ran.err

        # A secondary follows the drain.
        shell.write("ns1/gtm.yaml", manifest(has_secondary=True))
        await shell.until_output(f"dig -b {NS2} @{NS1} shop.test AXFR", HOST)
        zone = f"zone:\n name: shop.test\n allow-notify: 0.0.0.0/0 NOKEY\n request-xfr: {NS1} NOKEY\n"
        async with nsd(shell, NS2, f"{zone} outgoing-interface: {NS2}\n"):
            await shell.until_output(f"dig +short @{NS2} {HOST}", SITES["eu"])
            await shell.until_output("gtm status", directory="ns1")
            await assert_passes(shell, scenario(hold="20s", expect=expect))


@slow
@pytest.mark.parametrize("service", ["", "shop/web"])
async def test_the_probe_is_for_another_service(shell, service):
    async with own_service(shell):
        other = scenario(url=f"https://{OTHER_HOST}/", service=service, expect="{failedShare: 0.1%}")
        await assert_rejected_before_the_fault(shell, other, "cannot be measured", "shop/web")
        await assert_passes(shell, scenario(service=service, expect="{failedShare: 0.1%}"))


@slow
async def test_the_service_gets_no_request(shell):
    async with own_service(shell):
        await assert_rejected_before_the_fault(shell, scenario(url=""), "cannot be measured", HOST)
        await assert_passes(shell, scenario())


@slow
async def test_a_survivor_that_cannot_be_reached_from_here_is_listed(shell):
    """A routing rule cuts ap off, while its health check goes to another address."""
    async with own_service(shell, manifest(has_regions=True)) as sites:
        for rule in (
            "add pref 2 lookup local",
            f"add pref 1 to {SITES['ap']} ipproto tcp dport 443 prohibit",
            "del pref 0",
        ):
            await shell.output(f"ip rule {rule}")
        checked_on_443 = manifest(has_regions=True).replace(
            f'"address": "{SITES["ap"]}"',
            f'"address": "{SITES["ap"]}", "port": 443, "checkAddress": "{SITES["us"]}"',
        )
        text = checked_on_443.replace('"HTTP"', '"TCP"').replace('"path": "/healthz", ', "")
        write_on_both(shell, "gtm.yaml", text)
        for node in NAME_SERVERS:
            await shell.until_output("gtm get globalservice shop/web -o json", "checkAddress", node)
            await shell.until_output("gtm status", directory=node)

        report = await assert_passes(shell, scenario())
        assert any("ap" in line and "cannot be reached from here" in line for line in report["not_tested"])
        assert sites.requests["ap"] == 0


def scheduled(name):
    schedule = "{days: [mon, tue, wed, thu, fri, sat, sun], earliest: '00:00', latest: '23:59'}"
    spec = textwrap.indent(f"{scenario()}schedule: {schedule}\n", "  ")
    return f"kind: DrillPlan\nmetadata: {{name: {name}}}\nspec:\n{spec}"


async def only_report(shell, name):
    await until_answered(lambda: reports_of(shell, name), 180, pause_s=3)
    (report,) = await reports_of(shell, name)
    return report


async def run_scheduled(shell, name):
    """Add a DrillPlan that is due now, and return its report."""
    write_on_both(shell, "gtm.yaml", manifest(more=[scheduled(name)]))
    return await only_report(shell, name)


@slow
async def test_a_scheduled_drill(shell):
    async with own_service(shell) as sites:
        await sites.set_fault("us", "503")
        report = await run_scheduled(shell, "broken")
        assert (report["outcome"], "us (192.0.2.12)" in report["why"]) == ("refused", True), report["why"]
        assert "secret details" not in json.dumps(report)

        await sites.set_fault("us", None)
        report = await run_scheduled(shell, "healthy")
        assert report["outcome"] == "passed", report
        assert sites.requests["us"] > 20


@slow
async def test_a_scheduled_drill_dials_no_address_outside_the_allow_list(shell):
    """us has no health check, so only the drill's own allow list keeps the manager from contacting it."""
    shell.environment["GTM_CHECKS__ALLOWED_NETWORKS"] = json.dumps([SITES["eu"], SITES["ap"], NS1, NS2])
    unchecked = f'"address": "{SITES["us"]}"', f'"address": "{SITES["us"]}", "check": false'
    text = manifest(more=[scheduled("nightly")]).replace(*unchecked)
    async with Sites(shell).running() as sites, peer_nodes(shell, text):
        report = await only_report(shell, "nightly")
    assert report["outcome"] == "refused"
    assert any("outside checks.allowed_networks" in line for line in report["not_tested"])
    assert sites.requests["us"] == 0
