# SPDX-License-Identifier: Apache-2.0
"""Kills the command, the managers and the agents at each step of a recovery, while clients write.

Each step is held until its kill: a hook by a file, the closing and the opening by a frozen gateway, and the
move by a web tier that is scaled to zero.
"""

import asyncio
import math
import re
import signal
import time
from collections import Counter
from contextlib import asynccontextmanager, suppress
from datetime import datetime
from itertools import groupby

import aiohttp
import asyncpg
import pytest
import yaml
from prometheus_client import CollectorRegistry

from gtm.runtime.waiting import cancel_and_wait
from gtm.store import hook_keys
from gtm.store.etcd.store import EtcdClientConfig, EtcdStore, TlsFiles
from tests.database.application import running_application
from tests.database.fleet import OTHER_SITE
from tests.support import postgres
from tests.support.command import finish
from tests.support.waiting import until, until_answered

pytestmark = [
    pytest.mark.integration,
    pytest.mark.faults,
    pytest.mark.timeout(1500),
    pytest.mark.skipif(postgres.BIN is None, reason="PostgreSQL is not installed"),
]

MANAGERS, AGENTS = ("manager-1", "manager-2"), ("agent-eu", "agent-us")
EXIT_NO_ETCD = 6
HOOKS = {"check": "db-check", "run": "scale-up", "demote": "db-demote", "promote": "db-promote"}


class InterruptedMove:
    def __init__(self, application, target, victims):
        self.application, self.lab = application, application.lab
        self.source, self.target = OTHER_SITE[target], target
        self.victims, self.processes = victims, [name for name in victims if name != "command"]
        self.command = None
        self.started_s = time.monotonic()

    async def kill_at_every_step(self):
        for hook in HOOKS.values():
            self.application.hold_file(hook).touch()
        endpoints = self.set_web_endpoints([])
        await self.application.wait_for(
            "plan", lambda plan: not plan["services"]["shop/web"]["clusters"][self.target].get("healthy")
        )
        try:
            await self.start_command()
            await self.interrupt_three_steps("check", "run", "close", self.source)
            await self.interrupt_three_steps("demote", "promote", "open", self.target)
            await self.kill_at("move")
            await self.restart()
            self.set_web_endpoints(endpoints)
            ran = await finish(self.command, timeout_s=180)
        finally:
            await self.kill_command()
        assert ran.code == 0, ran.out + ran.err
        await self.expect_each_hook_once()

    async def kill_before_the_promotion_starts(self):
        """Only its own manager signs an order again for a restarted agent, so this order expires."""
        self.application.hold_file("db-demote").touch()
        try:
            await self.start_command()
            await until(lambda: self.has_logged("start", "demote"))
            await self.lab.processes.kill(f"agent-{self.target}")
            await self.finish_hook("demote")
            run = await self.application.wait_for_run(
                lambda run: run.current_step and run.current_step.action == "promote"
            )
            await wait_for_key(self.lab, hook_keys.order(self.target, run.current_step.order_id))
            await self.lab.processes.kill(*self.processes)
            await self.restart()
            ran = await finish(self.command, timeout_s=180)
        finally:
            await self.kill_command()
        assert ran.code == 1
        assert "did not start the hook" in ran.err
        assert not self.has_logged("start", "promote")
        await self.lab.run("gtm recovery resume shop/shop --yes")
        await self.expect_each_hook_once()

    async def interrupt_three_steps(self, first_hook, second_hook, gateway_step, site):
        """The first hook ends while the victims are dead, and the second after they have restarted."""
        await self.kill_at(first_hook)
        await self.finish_hook(first_hook)
        await self.restart()

        await self.kill_at(second_hook)
        await self.restart()
        gateway = next(cluster for cluster in self.lab.topology.clusters if cluster.name == site).gateways[0]
        await until_answered(lambda: is_connected(gateway), pause_s=0.2)
        self.lab.processes.signal(gateway.name, signal.SIGSTOP)
        await self.finish_hook(second_hook)

        await self.kill_at(gateway_step)
        self.lab.processes.signal(gateway.name, signal.SIGCONT)
        await self.restart()

    async def kill_at(self, action):
        def has_arrived(run):
            if run.target != self.target:
                return False
            assert run.state == "running", run.message
            step = run.current_step
            return step.action == action and (self.has_logged("start", action) if step.hook else step.message)

        step = (await self.application.wait_for_run(has_arrived)).current_step
        if step.hook:  # An order that no agent has claimed expires when its manager is killed too.
            await wait_for_key(self.lab, hook_keys.result(step.cluster, step.order_id))
        if "command" in self.victims:
            assert self.command.returncode is None, await finish(self.command)
            await self.kill_command()
        await self.lab.processes.kill(*self.processes)
        print(f"{time.monotonic() - self.started_s:5.1f} s: killed {self.victims} at {action} {step.message}")

    async def restart(self):
        for name in self.processes:
            await self.lab.processes.restart(name)
        if "command" in self.victims:
            await self.application.wait_for("status", lambda status: status["etcd_connected"])
            await self.start_command()

    async def start_command(self):
        """The same command starts the run or follows it, once a restarted manager has reached etcd."""

        async def is_accepted():
            self.command = await self.application.start_move(self.target)
            if await self.command.stdout.readline():
                return True
            ran = await finish(self.command)
            assert ran.code == EXIT_NO_ETCD, ran.err
            return False

        await until_answered(is_accepted)

    async def kill_command(self):
        if self.command and self.command.returncode is None:
            self.command.kill()
            await self.command.communicate()

    def has_logged(self, kind, action):
        """Readiness checks run the same hook as a run's checks, and also in the source."""
        expected = HOOKS[action], self.source if action == "demote" else self.target
        return any((name, site) == expected for name, site, _ in self.application.hook_events(kind))

    async def finish_hook(self, action):
        self.application.hold_file(HOOKS[action]).unlink()
        await until(lambda: self.has_logged("end", action))

    def set_web_endpoints(self, endpoints):
        """Return the previous endpoints."""
        file = self.lab.paths.services(self.target)
        exported = yaml.safe_load(file.read_text())
        (web,) = (service for service in exported["services"] if service["name"] == "web")
        previous, web["endpoints"] = web["endpoints"], endpoints
        file.with_suffix(".new").write_text(yaml.safe_dump(exported))
        file.with_suffix(".new").replace(file)
        return previous

    async def expect_each_hook_once(self):
        run = await self.application.wait_for_run(lambda run: run.state == "succeeded")
        started = self.application.hook_events("start")
        assert [(name, site) for name, site, _ in started if name != "db-check"] == [
            ("scale-up", self.target),
            ("db-demote", self.source),
            ("db-promote", self.target),
            ("smoke-test", self.target),
        ]
        # A slow run orders another check before it closes the source.
        checks = [step for step in run.steps if (step.action, step.cluster) == ("check", self.target)]
        end = self.next_periodic_check(after=checks[-1].order_id)
        check_count = sum(
            (name, site) == ("db-check", self.target) and at < end for name, site, at in started
        )
        assert check_count == sum(step.attempts for step in checks)

    def next_periodic_check(self, after):
        """Return when the target got the readiness check that follows a run, which uses the same hook."""
        _, later_log = self.lab.paths.log(f"agent-{self.target}").read_text().split(after, 1)
        ordered = re.search(r"timestamp=(\S+) .*event=hook_ordered order=ready-", later_log)
        return datetime.fromisoformat(ordered[1]).timestamp() if ordered else math.inf


RUNS = [
    (InterruptedMove.kill_at_every_step, ("command", *MANAGERS, *AGENTS)),
    (InterruptedMove.kill_at_every_step, MANAGERS),
    (InterruptedMove.kill_at_every_step, ("manager-1", *AGENTS)),
    (InterruptedMove.kill_before_the_promotion_starts, (*MANAGERS, *AGENTS)),
]


async def wait_for_key(lab, key):
    tls = TlsFiles(*(lab.paths.operator / name for name in ("bundle.pem", "svid.pem", "key.pem")))
    config = EtcdClientConfig(endpoints=tuple(lab.topology.etcd_endpoints), tls=tls)
    store = EtcdStore(config, CollectorRegistry())

    async def exists():
        return (await store.list(key)).entries

    try:
        await until_answered(exists)
    finally:
        await store.close()


async def is_connected(gateway):
    url = f"http://{gateway.address}:{gateway.admin_port}/stats?filter=control_plane.connected_state"
    async with aiohttp.request("GET", url) as response:
        return "connected_state: 1" in await response.text()


async def is_primary(server):
    with suppress(OSError, asyncpg.PostgresError, asyncpg.InterfaceError):
        connection = await asyncpg.connect(host=server.address, port=server.port, user="postgres", ssl=False)
        try:
            return not await connection.fetchval("select pg_is_in_recovery()")
        finally:
            connection.terminate()
    return False


@asynccontextmanager
async def sampled_primaries(servers):
    """Yield how often each set of sites had a primary. This asks the servers directly."""
    samples = Counter()

    async def sample():
        # Asking eu twice ensures that its role overlaps with that of us.
        before, us, after = [await is_primary(servers[site]) for site in ("eu", "us", "eu")]
        samples[("eu",) * (before and after) + ("us",) * us] += 1

    sampling = asyncio.create_task(until_answered(sample, None, 0.25))
    try:
        yield samples
        assert not sampling.done(), sampling.exception()
    finally:
        await cancel_and_wait(sampling)


async def test_kills_at_every_step_repeat_no_hook_and_lose_no_row(tmp_path):
    async with running_application(tmp_path) as application:
        servers, writers, sites = application.servers, application.writers, ["eu"]
        async with sampled_primaries(servers) as primaries:
            for interrupt, victims in RUNS:
                sites.append(target := OTHER_SITE[sites[-1]])
                await interrupt(InterruptedMove(application, target, victims))
                await application.wait_until_ready(target)
                assert await writers.rows_missing_on(servers[target]) == set()
        writes = sorted((write.acknowledged_at, write.server) for each in writers.histories for write in each)
        print(f"{len(writes)} acknowledged rows; primaries: {primaries}; errors: {writers.errors}")
        assert set(primaries) == {("eu",), (), ("us",)}
        written_to = [address for address, _ in groupby(address for _, address in writes)]
        assert written_to == [servers[site].address for site in sites]
        # No writer reached a standby, or was still connected when the primary stopped.
        assert not {asyncpg.ReadOnlySQLTransactionError, asyncpg.AdminShutdownError} & set(writers.errors)
        assert application.lab.processes.unexpected_exits == []
