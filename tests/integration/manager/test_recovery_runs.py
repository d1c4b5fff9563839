# SPDX-License-Identifier: Apache-2.0
"""`gtm recovery` with a real etcd, manager, agents, gateways and hooks."""

import asyncio
import os
import shlex
from contextlib import AsyncExitStack

import pytest
import yaml

from gtm.api.client import ApiClient
from gtm.api.switchover_client import SwitchoverRun
from gtm.lab.hooks import install_hook
from gtm.manager.app import ManagerApp
from gtm.recovery.switchover.messages import SwitchoverRequest
from gtm.runtime.waiting import cancel_and_wait
from tests.integration.agent.test_single_active import served_by
from tests.integration.agent.two_clusters import ADDRESSES, TwoClusters
from tests.integration.manager.stage import Stage
from tests.support.command import Command
from tests.support.etcd import EtcdCluster
from tests.support.gateway_world import cluster_document, service_document
from tests.support.pki import cluster_trust_domain
from tests.support.ports import free_port
from tests.support.recovery_simulator import SWITCHOVER, recovery_plan
from tests.support.waiting import until

pytestmark = [pytest.mark.integration, pytest.mark.timeout(900)]

PLAN = recovery_plan(steps=[SWITCHOVER, {"move": {"services": ["other"]}}, {"run": {"hook": "smoke"}}])
SCRIPTS = {"check": "echo gtm-data-age: 1", "demote": "echo gtm-output: secret-position"}


class Fleet(TwoClusters):
    async def start(self):
        stage = Stage(self.etcd, self.pki, self.directory, self.manager.store)
        self.stack.push_async_callback(stage.store.close)
        self.access_file = self.directory / "access.yaml"
        self.access_file.write_text("{}")
        api = {"listen": f"127.0.0.1:{free_port()}", "access_file": str(self.access_file)}
        self.node = node = stage.node(
            "m1", dns=None, api=api, xds={"listen": f"127.0.0.1:{self.manager_port}"}
        )
        self.command = Command(
            self.directory, GTM_API=node.api, GTM_IDENTITY=str(self.pki.operator().directory)
        )
        await self.set_mode("manual")
        await self.apply(
            *(cluster_document(name, cluster_trust_domain(name)) for name in ADDRESSES),
            service_document("shop/other", protocol="TCP", port=self.other_port),
        )
        self.manager = ManagerApp(node.settings)
        self.stack.push_async_callback(cancel_and_wait, asyncio.create_task(self.manager.serve()))
        for site in (self.eu, self.us):
            for name, _ in PLAN.spec.hooks:
                self.install(site, name, SCRIPTS.get(name, ""))
            await site.start()
        await self.gtm("apply -f -", stdin=yaml.safe_dump(PLAN.model_dump(mode="json", exclude_none=True)))
        await until(lambda: len(self.manager.world.hook_inventories) == 2)
        await self.record("eu")
        await self.eu.reports(is_open=True)
        await served_by("eu", self.us.address, self.db_port)

    def install(self, site, name, script):
        note = f"echo {name} {site.name} $GTM_FENCED $GTM_DEMOTE_OUTPUT >> {self.directory}/hooks.log"
        install_hook(site.directory / "hooks", "shop", name, dict(PLAN.spec.hooks)[name], f"{note}\n{script}")

    def take_hook_log(self):
        """Leave out the checks, which also run periodically."""
        log = self.directory / "hooks.log"
        lines = [line for line in log.read_text().splitlines() if not line.startswith("check")]
        log.write_text("")
        return lines

    async def gtm(self, line, code=0, stdin=""):
        ran = await self.command(*shlex.split(line), stdin=stdin)
        print(f"$ gtm {line}\n{ran.out}{ran.err}")
        assert ran.code == code
        return ran.out + ran.err

    async def expect_clients_in(self, cluster, *sites):
        for site in sites or (self.eu, self.us):
            for port in (self.db_port, self.other_port):
                await served_by(cluster, site.address, port)


@pytest.fixture
async def fleet(tmp_path):
    async with AsyncExitStack() as stack:
        fleet = Fleet(tmp_path, await stack.enter_async_context(EtcdCluster()), stack)
        await fleet.start()
        yield fleet


async def test_a_planned_run_moves_the_clients_once(fleet):
    assert "pass --yes" in await fleet.gtm("recovery run shop --to us", code=2)
    assert "unprotected" in await fleet.gtm("recovery run shop --to us --yes")
    assert fleet.take_hook_log() == ["demote eu false", "promote us false secret-position", "smoke us false"]
    await fleet.expect_clients_in("us")
    assert "already in us" in await fleet.gtm("recovery run --all --to us")


@pytest.mark.faults
async def test_failed_hooks_and_a_lost_cluster(fleet):
    await fleet.gtm("recovery run shop --to us --yes")
    fleet.install(fleet.eu, "promote", "echo secret-log; exit 7")
    assert "secret-log" in await fleet.gtm("recovery run shop --to eu --yes", code=1)
    assert "gtm recovery abort" in await fleet.gtm("switchover db --abort --fenced eu", code=3)
    assert "--fenced eu" in await fleet.gtm("recovery abort shop --yes", code=3)
    assert "gtm recovery resume" in await fleet.gtm("status", code=1)
    for prefix in ("recoveries/", "audit/", "timeline/"):
        assert not any(b"secret" in entry.value for entry in (await fleet.manager.store.list(prefix)).entries)
    fleet.take_hook_log()
    fleet.install(fleet.eu, "promote", "")
    await fleet.gtm("recovery resume shop --yes")
    assert fleet.take_hook_log() == ["promote eu false secret-position", "smoke eu false"]
    await fleet.expect_clients_in("eu")

    fleet.install(fleet.eu, "demote", "exit 1")
    await fleet.gtm("recovery run shop --to us --yes", code=1)
    assert "needs promoting" in await fleet.gtm("recovery abort shop --yes")
    assert fleet.take_hook_log() == ["demote eu false"]
    await fleet.expect_clients_in("eu")

    await fleet.eu.kill_agent()
    await fleet.eu.envoy.kill()
    fleet.install(fleet.us, "check", "echo gtm-data-age: 500; exit 1")
    assert "up to 500 s" in await fleet.gtm("recovery run --all --to us --fenced eu --yes", code=3)
    await fleet.gtm("recovery run --all --to us --fenced eu --yes --accept-data-loss")
    assert fleet.take_hook_log() == ["promote us true", "smoke us true"]
    await fleet.expect_clients_in("us", fleet.us)
    assert "The recovery of shop/shop from eu to us succeeded" in await fleet.gtm("events")


@pytest.mark.faults
async def test_a_plain_switchover_checks_the_targets_role_again(fleet):
    def report(site, role, before=""):
        fleet.install(site, "check", f"{before}\necho gtm-role: {role}\ntest {role} = standby")

    report(fleet.us, "standby")
    record = fleet.manager.world.active
    assert "Run the hook check in us" in await fleet.gtm("switchover db --to us --dry-run")
    rejection = await fleet.gtm("switchover db --to us --fenced eu --yes", code=3)
    assert "still a standby in us" in rejection
    assert "`gtm recovery run shop/shop --to us --fenced eu`" in rejection
    assert fleet.manager.world.active == record
    await served_by("eu", fleet.us.address, fleet.db_port)

    # The database was promoted by hand, and its check outlasts one request.
    release = fleet.directory / "release"
    os.mkfifo(release)
    with os.fdopen(os.open(release, os.O_RDWR), "w") as pipe:
        report(fleet.us, "primary", before=f'test "$GTM_FENCED" = false || read line < {release}')
        request = SwitchoverRequest(run_id="by-hand", to="us", fenced=("eu",))
        waits = []

        def end_check(message):
            if "is still checking" in message:
                waits.append(fleet.manager.world.active == record)
                print(file=pipe, flush=True)

        async with ApiClient([fleet.node.api], fleet.pki.operator().directory) as client:
            run = SwitchoverRun(client, "shop/db", request, on_progress=end_check)
            await run.execute(await run.preview())
    assert waits == [True]
    await served_by("us", fleet.us.address, fleet.db_port)

    report(fleet.eu, "standby")
    await fleet.gtm("switchover db --to eu --yes", code=3)
    await fleet.gtm("switchover db --to eu --yes --force --reason 'read-only is enough'")
    await served_by("eu", fleet.us.address, fleet.db_port)

    fleet.install(fleet.us, "check", SCRIPTS["check"])
    assert "could not verify" in await fleet.gtm("switchover db --to us --yes")
    await served_by("us", fleet.us.address, fleet.db_port)
