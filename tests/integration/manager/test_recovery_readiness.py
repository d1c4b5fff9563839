# SPDX-License-Identifier: Apache-2.0
"""Periodic checks with real managers, etcd and hook processes, as the CLI and the metrics show them."""

from contextlib import asynccontextmanager

import pytest

from gtm.control.views.alerts import FleetMetrics
from gtm.lab.hooks import install_hook
from gtm.model.document import Witness
from gtm.store import hook_keys, keys
from gtm.store.protocol import Delete
from gtm_agent.hooks.local import ProcessRunner
from tests.integration.agent.hooks.site import Site
from tests.integration.manager.stage import running
from tests.support.command import Command
from tests.support.standby_fleet import HOOKS, database, installed, plan, puts, web
from tests.support.waiting import until, until_answered
from tests.support.webhooks import Receiver, destination

pytestmark = pytest.mark.integration


@asynccontextmanager
async def standby_in_eu(stage):
    """Every hook logs its start, and prints the file `age`."""
    script = f"cd {stage.root}; echo $GTM_HOOK_ROLE:$GTM_FROM:$GTM_TO >> starts; echo secret; cat age"
    for name, role in HOOKS.items():
        install_hook(stage.root / "hooks", "shop", name, role, script)
    (stage.root / "age").write_text("gtm-data-age: 2\n")
    await stage.store.commit(
        [], puts(database("us") | plan(checkInterval="1h") | installed("us") | web("eu", 0, 0))
    )
    async with Site(stage.store, stage.pki, ProcessRunner(stage.root / "hooks", stage.root / "runs")).agent():
        yield


def cli(stage, node):
    return Command(stage.root, GTM_API=node.api, GTM_IDENTITY=str(stage.pki.operator().directory))


async def until_state(stage, node, state):
    async def has_state():
        return [row["state"] for row in (await stage.ask(node, "recovery"))["plans"]] == [state]

    await until_answered(has_state, pause_s=0.2)


def metrics(app):
    families = [
        family
        for family in FleetMetrics(app, app.incident_tracker).collect()
        if family.name.startswith("gtm_recovery")
    ]
    return [sample.value for family in families for sample in family.samples]


async def test_two_managers_run_each_check_once_and_leave_no_records(stage):
    first, second = stage.node("m1", dns=None), stage.node("m2", dns=None)
    gtm = cli(stage, first)
    async with standby_in_eu(stage), running(first) as app, running(second):
        await stage.settled(first, second)
        await until_state(stage, first, "ready")
        shown = await gtm("recovery", "status")
        assert (shown.code, "the site of etcd member m0 is unknown" in shown.out) == (1, True), shown
        witness = Witness.model_validate({"metadata": {"name": "m0"}, "spec": {"site": "ap", "region": "ap"}})
        await stage.store.commit([], puts({keys.document(witness.key): witness}))
        await stage.settled(first, second)
        shown = await gtm("recovery", "status")
        assert (shown.code, metrics(app)) == (0, [1, 2]), shown
        assert "Can we lose us now? yes" in shown.out
        assert "2 s (objective 30 s)" in shown.out
        assert not [entry for entry in (await stage.ask(first))["incidents"] if entry["services"]]
        forecast = await gtm("whatif", "--each")
        assert (forecast.code, "--to eu --fenced us" in forecast.out) == (0, True), forecast.out

        await stage.store.commit([], puts(plan(checkInterval="2h")))
        await stage.settled(first, second)
        await until_state(stage, second, "ready")
        assert (stage.root / "starts").read_text().split() == ["check:us:eu"] * 2

        (stage.root / "age").write_text("gtm-data-age: 3\ngtm-reason: a [b]slot[/b] is unused\n")
        shown = await gtm("recovery", "status", "--refresh")
        assert (shown.code, metrics(app)) == (0, [1, 3]), shown
        assert "| a [b]slot[/b] is unused" in shown.out
        assert "primary not verified" in shown.out
        assert len((stage.root / "starts").read_text().split()) == 3
        assert "slot" not in str(await stage.ask(first))

        (stage.root / "age").unlink()
        await stage.store.commit([], puts(plan(checkInterval="1s")))
        await until_state(stage, first, "not-ready")
        shown = await gtm("recovery", "status", "--site", "us", "-o", "json")
        assert (shown.code, shown.json()["sites"][0]["state"], metrics(app)) == (1, "not-ready", [0])
        assert "secret" not in shown.out
        assert (await gtm("recovery", "status", "--site", "typo")).code == 2

        # A result with reasons stays in the store until its plan is deleted.
        (stage.root / "age").write_text("gtm-data-age: 3\ngtm-reason: kept\n")
        await until_state(stage, first, "ready")

        async def is_clean():
            prefixes = ("readiness/", hook_keys.orders("eu"), hook_keys.result("eu", ""))
            return not any(entry.key.startswith(prefixes) for entry in (await stage.store.list()).entries)

        await stage.store.commit([], [Delete(*plan())])
        await until_answered(is_clean, pause_s=0.2)


async def test_doctor_passes_once_its_risks_are_accepted(stage):
    node = stage.node("m1", dns=None)
    gtm = cli(stage, node)
    async with standby_in_eu(stage), running(node) as app:
        await stage.settled(node)
        await until_state(stage, node, "ready")
        await until(lambda: "m1" in app.world.heartbeats)
        risks = (await stage.ask(node, "doctor"))["risks"]
        assert not {"capacity", "recovery"} & {risk["rule"] for risk in risks}
        options = [f"--accept={risk['name']}" for risk in risks]
        assert "reason" in (await gtm("doctor", *options)).err
        assert "no such risk" in (await gtm("doctor", "--accept=typo", "--reason=x")).err
        accepted = await gtm("doctor", *options, "--reason=[b]two sites")
        assert (accepted.code, accepted.out.count("[b]two sites")) == (0, len(risks)), accepted
        revoked = await gtm("doctor", "--revoke", risks[0]["name"], "-o", "json")
        assert (revoked.code, revoked.json()["risks"]) == (1, risks[:1])


@pytest.mark.faults
@pytest.mark.own_etcd
async def test_a_lagging_standby_is_announced_and_nothing_is_ready_without_etcd(stage):
    async with Receiver().running() as webhook:
        notifications = {"destinations": [destination(stage.root, webhook.url)], "group_wait": "200ms"}
        node = stage.node("m1", dns=None, notifications=notifications)
        async with standby_in_eu(stage), running(node):
            (stage.root / "age").write_text("21600\n")
            await stage.store.commit([], puts(plan(checkInterval="2s")))
            await until(lambda: "above the objective" in str(webhook.accepted), 240)
            assert "cluster.failover" not in webhook.types()
            (stage.root / "age").write_text("1\n")
            await stage.store.commit([], puts(plan(checkInterval="1h")))
            await until_state(stage, node, "ready")
            await (await stage.etcd.leader()).kill()
            await until_state(stage, node, "unknown")
        async with running(node):
            report = await stage.ask(node, "recovery")
            assert {row["state"] for row in (*report["sites"], *report["plans"])} == {"unknown"}
