# SPDX-License-Identifier: Apache-2.0
"""One command operates two real `gtm up` name servers."""

import json
import re
import shlex
import signal

import pytest

from gtm.manager.settings import StandaloneSettings
from gtm.settings.load import load_settings
from tests.integration.dns_guides.shell import needs
from tests.support.drill_sites import NS1, NS2, SITES, Sites, manifest
from tests.support.peer_nodes import GUIDE, cut_link, peer_nodes
from tests.support.waiting import until_answered

pytestmark = needs("dig", "openssl")
DRAIN = "drain eu --step 100% --reason upgrade"


def test_the_manuals_variables_equal_its_settings_file(tmp_path):
    variables = dict(line.split("=") for line in shlex.split(GUIDE.block("GTM_PEERS__NODES")))
    (tmp_path / "up.yaml").write_text(GUIDE.block("secret_file:"))
    from_file = load_settings(StandaloneSettings, tmp_path / "up.yaml", {}).peers
    assert load_settings(StandaloneSettings, None, variables).peers.nodes == from_file.nodes


async def test_a_drain_reaches_the_peer_and_a_missed_removal_can_be_repeated(shell):
    async with Sites(shell).running(), peer_nodes(shell) as (ns1, ns2):
        await ns2.until_answer("eu")
        ran = await ns1.gtm(f"{DRAIN} --for 1h --service shop/web --wait")
        assert (ran.code, " gone" in ran.out) == (0, True), ran
        (here,), (there,) = await ns1.overrides(), await ns2.overrides()
        assert (there["id"], there["owner"]) == (here["id"], f"{here['owner']} on {NS1}")
        assert 3000 < there["remaining_s"] <= 3600

        async with cut_link(shell):
            ran = await ns1.gtm("undrain eu --service shop/web")
        assert (ran.code, f"peer {NS2}" in ran.err) == (1, True), ran
        await ns1.until_answer("eu")
        await ns2.until_answer("us")

        ran = await ns1.gtm("undrain eu --service shop/web")
        assert (ran.code, "ended the drain of eu" in ran.out) == (0, True), ran
        await ns2.until_answer("eu")
        assert (await ns1.gtm("undrain eu --service shop/web")).code == 2


@pytest.mark.faults
async def test_a_peer_that_rejects_or_is_down_or_frozen_is_named_and_gets_nothing_later(shell):
    async with Sites(shell).running(), peer_nodes(shell) as (ns1, ns2):
        await ns2.until_answer("eu")
        await ns2.gtm("override lock --reason sale")
        ran = await ns1.gtm(f"{DRAIN} --wait -o json")
        assert (ran.code, "locked" in json.loads(ran.out)["peers"][0]["error"]) == (1, True), ran
        await ns1.until_answer("us")
        await ns2.gtm("override unlock --reason over")

        ns2.signal(signal.SIGSTOP)
        ran = await ns1.gtm(DRAIN)
        assert (ran.code, "did not respond" in ran.err) == (1, True), ran
        ns2.signal(signal.SIGCONT)
        assert await ns2.overrides() == []

        await ns2.stop()
        ran = await ns1.gtm(DRAIN)
        assert (ran.code, f"peer {NS2}:5379 refused the connection" in ran.err) == (1, True), ran
        await ns2.start()
        await ns2.until_answer("eu")

        assert (await ns1.gtm(DRAIN)).code == 0
        await ns2.until_answer("us")
        # ns1 now has four drains, and ns2 knows the ID of one.
        assert (await ns2.gtm("undrain eu --cluster-wide")).code == 0
        assert (await ns1.overrides(), await ns2.overrides()) == ([], [])


@pytest.mark.faults
async def test_overrides_and_switches_reach_the_peer_unless_this_node_rejects_them(shell):
    async with Sites(shell).running(), peer_nodes(shell) as (ns1, ns2):
        await ns2.until_answer("eu")
        await ns1.gtm("override lock --reason sale")
        assert (await ns1.gtm(DRAIN)).code == 3
        assert (await ns1.overrides(), await ns2.overrides()) == ([], [])
        await ns1.gtm("override unlock --reason over")

        assert (await ns2.gtm("override set eu force-down --reason test")).code == 0
        await ns1.until_answer("us")
        ran = await ns1.gtm("override switch --on eu --off ap --reason test")
        assert ran.code == 0, ran
        await ns2.until_answer("eu")
        assert [(row["cluster"], row["action"]) for row in await ns2.overrides()] == [("ap", "drain")]

        # shop/blog runs only in us, so both nodes need --force.
        assert (await ns1.gtm("override set us force-down --force --reason test")).code == 0
        assert (await ns1.gtm("override clear us")).code == 0
        assert [row["cluster"] for row in await ns2.overrides()] == ["ap"]


@pytest.mark.faults
async def test_a_dry_run_has_the_exit_code_of_the_real_command_and_changes_no_node(shell):
    async with Sites(shell).running(), peer_nodes(shell) as (ns1, ns2):
        await ns2.until_answer("eu")
        await ns2.gtm("override lock --reason sale")
        for command in (DRAIN, "override switch --off eu --reason test", "failback shop/web"):
            ran = await ns1.gtm(f"{command} --dry-run")
            assert (ran.code, f"peer {NS2}" in ran.err, "locked" in ran.err) == (1, True, True), ran
            assert "in effect" not in ran.err
        await ns2.gtm("override unlock --reason over")
        assert (await ns1.gtm(f"{DRAIN} --dry-run")).code == 0
        assert (await ns1.overrides(), await ns2.overrides()) == ([], [])

        async with cut_link(shell):
            assert (await ns1.gtm(f"{DRAIN} --dry-run")).code == 1
            assert (await ns2.gtm(DRAIN)).code == 1
        for command in ("undrain eu", "undrain eu --cluster-wide"):
            ran = await ns1.gtm(f"{command} --dry-run")
            assert (ran.code, "would end the drain of eu" in ran.out) == (0, True), ran
        assert (await ns1.gtm("undrain us --dry-run")).code == 2
        assert len(await ns2.overrides()) == 1


@pytest.mark.faults
async def test_the_failback_that_an_incident_suggests_reaches_the_peer_that_missed_it(shell):
    text = manifest().replace('"order":', '"failback": "manual", "order":')
    text = text.replace('"interval": "10s"', '"interval": "1s", "rise": 1, "fall": 1')
    text = text.replace('"timeout": "8s"', '"timeout": "1s"')
    async with Sites(shell).running(), peer_nodes(shell, text) as (ns1, ns2):
        await ns2.until_answer("eu")
        await ns1.until_answer("eu")
        rule = f"pref 10 to {SITES['eu']} prohibit"
        await shell.output(f"ip rule add pref 100 lookup local; ip rule del pref 0; ip rule add {rule}")
        await ns1.until_answer("us")
        await ns2.until_answer("us")
        await shell.output(f"ip rule del {rule}; ip rule add pref 0 lookup local; ip rule del pref 100")

        async def both_wait():
            runs = [await node.gtm("failback shop/web --dry-run") for node in (ns1, ns2)]
            return all("would fail back" in ran.out for ran in runs)

        await until_answered(both_wait)
        async with cut_link(shell):
            assert (await ns1.gtm("failback shop/web")).code == 1
        await ns1.until_answer("eu")

        async def advice():
            incidents = json.loads((await ns1.gtm("status -o json")).out)["incidents"]
            return [each["next_step"] for each in incidents if each["kind"] == "name-servers-differ"]

        await until_answered(advice)
        (command,) = re.findall(r"`gtm ([^`]+)`", (await advice())[0])
        ran = await ns1.gtm(command)
        assert (ran.code, f"peer {NS2}:5379: shop/web fails back to eu" in ran.out) == (0, True), ran
        await ns2.until_answer("eu")
