# SPDX-License-Identifier: Apache-2.0
"""Hook orders on a real etcd, with hooks that are plain processes."""

import asyncio
import os
import signal
from contextlib import asynccontextmanager

import pytest

from gtm.control.hook_orders import HookOrders
from gtm.lab.hooks import install_hook
from gtm.runtime.waiting import cancel_and_wait
from gtm.store import hook_keys, keys
from gtm.store.protocol import Compare, Put
from gtm_agent.hooks.local import ProcessRunner
from tests.integration.agent.hooks.site import AWKWARD_TEXT, Site, order
from tests.support.etcd import EtcdCluster, patient_store
from tests.support.pki import make_pki
from tests.support.waiting import until

pytestmark = pytest.mark.integration
WAIT_FOR_GO = "until [ -e go ]; do sleep 0.05; done"


class ProcessSite(Site):
    def __init__(self, store, directory):
        runner = ProcessRunner(directory / "hooks", directory / "state")
        super().__init__(store, make_pki(directory, ["eu"]), runner)
        self.directory = directory
        (directory / "starts").touch()

    def install(self, name, role="run", script="", timeout_s=120):
        script = f"cd {self.directory}; echo $PPID > wrapper; echo {name} >> starts\n{script}"
        install_hook(self.directory / "hooks", "shop", name, role, script, timeout_s)

    def starts(self):
        return (self.directory / "starts").read_text().split()


@asynccontextmanager
async def open_site(etcd, directory, **options):
    store = patient_store(etcd.endpoints, **options)
    try:
        yield ProcessSite(store, directory)
    finally:
        (directory / "go").touch()
        await store.close()


@pytest.fixture
async def site(shared_etcd, etcd_prefix, tmp_path):
    async with open_site(shared_etcd, tmp_path, prefix=etcd_prefix) as opened:
        yield opened


async def test_demote_output_reaches_promote_unchanged(site, tmp_path):
    (tmp_path / "sent").write_text(AWKWARD_TEXT)
    site.install("demote", "demote", "sed 's/^/gtm-output: /' sent; echo; seq 20000")
    site.install(
        "promote", "promote", 'printf %s "$GTM_DEMOTE_OUTPUT" > got; echo $GTM_FROM $GTM_TO $GTM_FENCED'
    )
    async with site.agent():
        await site.until_reported("demote", "demote")
        demoted = await site.run(order("demote", "demote"))
        promoted = await site.run(order("promote", "promote", demote_output=demoted.output, fenced=True))
    assert demoted.log_tail.endswith("\n20000")
    assert (promoted.state, promoted.log_tail) == ("succeeded", "us eu true")
    assert (tmp_path / "got").read_text() == AWKWARD_TEXT


async def test_invalid_orders_start_nothing(site):
    site.install("promote", "promote")
    async with site.agent():
        await site.until_reported("promote", "check", "has the role 'promote'")
        for rejected, reason in (
            (order("promote", "check"), "has the role 'promote'"),
            (order("promote", "promote", "a", namespace="blog"), "not installed"),
            (order("../shop/promote", "promote", "b", namespace="blog"), "name is invalid"),
        ):
            result = await site.run(rejected)
            assert result.state == "not-started"
            assert reason in result.reason
        await site.orders.order(order("promote", "promote", "stale"), Compare("run", 7))
        assert await site.result("stale") is None
        site.orders = HookOrders(site.store, site.pki.operator().current)
        assert "is not a manager" in (await site.run(order("promote", "promote", "c"))).reason
    assert not site.starts()


@pytest.mark.parametrize(("text", "cause"), [("#!/bin/sh\r\n", "CRLF"), ("\ufeff#!/bin/sh\n", "byte order")])
async def test_a_script_saved_on_windows_is_rejected_with_the_cause(site, tmp_path, text, cause):
    site.install("saved")
    (tmp_path / "hooks/shop/saved").write_text(f"{text}# gtm-hook-role: run\n")
    async with site.agent():
        assert cause in (await site.run(order("saved"))).reason


async def test_a_restarted_agent_reports_the_running_hook(site, tmp_path):
    site.install("slow", script=f"{WAIT_FOR_GO}; echo broken >&2; exit 3")
    async with site.agent():
        running = asyncio.create_task(site.run(order("slow")))
        await until(site.starts)
    assert (await site.orders.cancel("eu", "slow")).state == "running"
    async with site.agent():
        await HookOrders(site.store, site.pki.manager().current).order(order("slow"))
        (tmp_path / "go").touch()
        result = await running
    assert (result.state, result.reason, result.log_tail) == (
        "failed",
        "the hook exited with code 3",
        "broken",
    )
    await site.orders.delete("eu", "slow")
    async with site.agent():
        assert await site.run(order("slow")) == result
    assert site.starts() == ["slow"]


async def test_the_deadline_holds_without_an_agent(site, tmp_path):
    site.install("slow", script=f"trap 'touch stopped; exit 0' TERM; {WAIT_FOR_GO}", timeout_s=2)
    async with site.agent():
        running = asyncio.create_task(site.run(order("slow")))
        await until(site.starts)
    await until((tmp_path / "stopped").exists)
    async with site.agent():
        assert (await running).reason == "the hook exceeded its deadline of 2 s"


async def test_a_lost_result_is_unknown_once_the_hook_has_ended(site, tmp_path):
    site.install("slow", script=WAIT_FOR_GO)
    async with site.agent():
        running = asyncio.create_task(site.run(order("slow")))
        await until(site.starts)
        os.kill(int((tmp_path / "wrapper").read_text()), signal.SIGKILL)
        assert (await site.orders.wait("eu", "slow", 1)).state == "running"
        (tmp_path / "go").touch()
        assert (await running).state == "unknown"
    assert site.starts() == ["slow"]


@pytest.mark.parametrize("ending", ["cancel", "expire", "delete", "restart"])
async def test_an_order_that_ends_at_the_last_moment_never_starts(site, ending):
    site.install("late")
    reached = asyncio.Event()

    class InterruptedRunner(ProcessRunner):
        async def run(self, hook_order, claim):
            async def late_claim(timeout_s):
                if ending == "restart":
                    await claim(timeout_s)
                    reached.set()
                    await asyncio.Future()
                elif ending == "expire":
                    (permit,) = (await site.store.list(hook_keys.permit("eu", "late"))).entries
                    await site.store.revoke(permit.lease)
                else:
                    await getattr(site.orders, ending)("eu", "late")
                return await claim(timeout_s)

            result = await super().run(hook_order, late_claim)
            reached.set()
            return result

    site.runner = InterruptedRunner(site.directory / "hooks", site.directory / "state")
    async with site.agent():
        running = asyncio.create_task(site.run(order("late")))
        await until(reached.is_set)
    async with site.agent():
        result = await running
    assert result is None if ending == "delete" else result.state == "not-started"
    assert not site.starts()


async def test_a_restore_revives_no_order(tmp_path):
    async with EtcdCluster() as etcd, open_site(etcd, tmp_path) as site:
        for name in ("done", "cancelled", "new"):
            site.install(name)
        async with site.agent():
            await site.until_reported("done", "run")
        await site.orders.order(order("done"))
        await site.orders.order(order("cancelled"))
        snapshot = await etcd.save()
        await site.orders.cancel("eu", "cancelled")
        async with site.agent():
            assert (await site.result("done")).state == "succeeded"
        await etcd.restore(snapshot)
        async with site.agent():
            waiting = [asyncio.create_task(site.result(name)) for name in ("done", "cancelled")]
            assert (await site.run(order("new"))).state == "succeeded"
            await site.store.commit(
                [], [Put(keys.EPOCH, b'{"number": 2, "cluster_id": 1, "lineage": {"id": "restored"}}')]
            )
            assert (await site.orders.cancel("eu", "done")).state == "unknown"
            await cancel_and_wait(*waiting)
        assert site.starts() == ["done", "new"]


async def test_old_records_are_deleted(site, tmp_path):
    records = tmp_path / "state/shop/quick/executions"
    records.mkdir(parents=True)
    for number in range(150):
        (records / str(number)).touch()
    site.install("quick")
    async with site.agent():
        assert (await site.run(order("quick"))).state == "succeeded"
    await site.orders.delete("eu", "quick")
    assert len(list(records.iterdir())) == 100
    assert [entry.key for entry in (await site.store.list()).entries] == [hook_keys.inventory("eu")]
