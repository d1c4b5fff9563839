# SPDX-License-Identifier: Apache-2.0
"""What `gtm recovery status` says beforehand must match what the run then does.

Each row gets new PostgreSQL servers, with the shipped hooks and the primary in eu. Clients write through the
gateways of one shared lab. "Fenced" rows stop only the database, except in the last test.
"""

import re
import time
from collections.abc import Callable
from dataclasses import dataclass, replace

import pytest
import pytest_asyncio

from tests.database.fleet import TwoSiteLab, export_database
from tests.database.planned_databases import planned_databases
from tests.support import postgres
from tests.support.postgres_hooks import (
    COUNT,
    INSERT,
    IS_STANDBY,
    configure,
    disconnect,
    restart,
    succeeds,
    wait_for_row,
)

pytestmark = [
    pytest.mark.integration,
    pytest.mark.faults,
    pytest.mark.timeout(900),
    pytest.mark.asyncio(loop_scope="module"),
    pytest.mark.skipif(postgres.BIN is None, reason="PostgreSQL is not installed"),
]
PLANNED, FENCED = "--to us", "--to us --fenced eu"
ACCEPTED = f"{FENCED} --accept-data-loss"
FAILED, REJECTED = 1, 3
ONLY_FENCED = "can recover from the loss of eu, but a planned move is not possible"
WRONG_ROLE = "is active in us, but its database there is a standby"


async def nothing(_app):
    pass


async def crash_eu(app):
    for database in app.databases:
        await database.hooks.servers["eu"].run("pg_ctl", "stop", "--mode=immediate")


async def crash_eu_and_force_a_switchover(app):
    await crash_eu(app)
    advice = await app.wait_for_output("status", f"gtm recovery run {app.plan} {FENCED}")
    assert "gtm switchover" not in advice
    switchover = f"switchover shop/{app.databases[0].name} {FENCED} --yes"
    assert (await app.gtm(switchover)).code == REJECTED
    succeeds(await app.gtm(f"{switchover} --force --reason 'open the standby'"))


async def make_us_a_standby(app):
    """This is what CloudNativePG does when an old manifest is applied again."""
    await app.us.run("touch", app.us.data_dir / "standby.signal")
    await restart(app.us)


async def revert_a_recovery(app):
    await crash_eu(app)
    succeeds(await app.recover(FENCED))
    await make_us_a_standby(app)


async def revert_a_planned_move(app):
    succeeds(await app.recover(PLANNED))
    await make_us_a_standby(app)


async def promote_us_by_hand(app):
    await app.us.run("pg_ctl", "promote")


async def omit_the_second_database(app):
    await app.apply_plan(app.databases[:1])


async def replicate_synchronously(app):
    for server in (app.eu, app.us):
        await configure(server, synchronous_standby_names="*")


async def hang_the_archive(app):
    await configure(app.eu, archive_mode="on", archive_command="sleep 900")
    await restart(app.eu)
    await app.eu.query(f"{INSERT}; select pg_switch_wal()")
    await wait_for_row(
        app.eu, "select 1 from pg_ls_archive_statusdir() where modification < now() - interval '10 s'"
    )


async def use_slots(app):
    await app.eu.query("select pg_create_physical_replication_slot('us')")
    await app.eu.query("create unlogged table sessions ()")
    await configure(app.eu, primary_slot_name="eu")
    await configure(app.us, primary_slot_name="us")
    await wait_for_row(app.eu, "select 1 from pg_replication_slots where active")


async def delay_the_standby(app):
    await configure(app.us, recovery_min_apply_delay="10s")


async def cut_replication(app):
    await disconnect(app.us)


async def misconfigure_the_hooks(app):
    database = app.databases[0]
    servers = {"eu": replace(app.eu, data_dir=app.eu.data_dir.parent), "us": app.us}
    app.install_hooks(database.name, replace(database.hooks, servers=servers))


@dataclass(frozen=True)
class Row:
    set_up: Callable
    state: str
    """The plan's state after the set-up."""
    says: str
    """A text that the status must contain."""
    arguments: str
    exit_code: int
    writes_go_to: str
    """The site that takes writes after the run. Empty if none does."""
    then: Callable = nothing
    """What happens between the status and the run."""
    run_says: str = ""
    databases: int = 1


# fmt: off
TABLE = {
    "a planned move":
        Row(nothing, "ready", "Can we lose eu now? yes", PLANNED, 0, "us"),
    "the primary has crashed":
        Row(crash_eu, "not ready", "primary not verified", ACCEPTED, 0, "us"),
    "the primary has crashed, and the run is not fenced":
        Row(crash_eu, "not ready", "primary not verified", PLANNED, REJECTED, "", run_says="--fenced eu"),
    "a switchover has opened the standby":
        Row(crash_eu_and_force_a_switchover, "not ready", WRONG_ROLE, ACCEPTED, 0, "us"),
    "a recovery was reverted":
        Row(revert_a_recovery, "unprotected", WRONG_ROLE, ACCEPTED, 0, "us"),
    "a planned move was reverted":
        Row(revert_a_planned_move, "unprotected", WRONG_ROLE, ACCEPTED, 0, "us"),
    "a planned move was reverted, and the run is not fenced":
        Row(revert_a_planned_move, "unprotected", WRONG_ROLE, PLANNED, REJECTED, "", run_says="--fenced eu"),
    "both databases are primaries":
        Row(promote_us_by_hand, "not ready", "is a primary", PLANNED, REJECTED, "eu"),
    "two databases in a group move":
        Row(nothing, "ready", "Can we lose eu now? yes", PLANNED, 0, "us", databases=2),
    "two databases in a group are lost":
        Row(nothing, "ready", "Can we lose eu now? yes", FENCED, 0, "us", then=crash_eu, databases=2),
    "synchronous replication, and a move":
        Row(replicate_synchronously, "ready", "synchronous replication", PLANNED, 0, "us"),
    "synchronous replication, and a loss":
        Row(replicate_synchronously, "ready", "synchronous replication", FENCED, 0, "us", then=crash_eu),
    "the archive hangs":
        Row(hang_the_archive, "ready", "gap in the archive", PLANNED, 0, "us"),
    "replication slots and an unlogged table":
        Row(use_slots, "ready", "unlogged tables", PLANNED, 0, "us"),
    "a delayed standby, and a loss":
        Row(delay_the_standby, "ready", "Can we lose eu now? yes", FENCED, 0, "us", then=crash_eu),
    "a delayed standby, and a fenced primary that still takes writes":
        Row(delay_the_standby, "ready", FENCED, FENCED, FAILED, "", run_says="eu still takes writes"),
    "replication is cut":
        Row(cut_replication, "not ready", "a heartbeat to replicate from eu", PLANNED, REJECTED, "eu"),
    "the primary cannot be demoted, and a move":
        Row(misconfigure_the_hooks, ONLY_FENCED, "PGDATA is", PLANNED, REJECTED, "eu"),
    "the primary cannot be demoted, and a loss":
        Row(misconfigure_the_hooks, ONLY_FENCED, "PGDATA is", FENCED, 0, "us", then=crash_eu),
}
# fmt: on


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def lab(tmp_path_factory):
    async with TwoSiteLab(tmp_path_factory.mktemp("verdicts")) as running:
        yield running


async def status_of(app, arguments="--refresh"):
    ran = await app.gtm(f"recovery status {arguments}")
    return " ".join(ran.out.split())


@pytest.mark.parametrize("row", TABLE.values(), ids=TABLE)
async def test_the_status_predicts_the_run(lab, row):
    async with planned_databases(lab, row.databases) as app:
        await row.set_up(app)
        status = await status_of(app)
        assert f"{app.plan}: {row.state}" in status
        assert row.says in status
        if row.says == WRONG_ROLE:
            await app.wait_for_output("status", f"gtm recovery run {app.plan} {FENCED}")

        await row.then(app)
        ran = await app.recover(row.arguments)
        assert ran.code == row.exit_code
        assert row.run_says in ran.out + ran.err

        if row.writes_go_to:
            # There is no second attempt at the site that gtm has reported as open.
            assert await app.write_through(row.writes_go_to) == {row.writes_go_to}
            await app.wait_for_writes(row.writes_go_to)
        else:
            assert (await app.write_through("eu", "us")).isdisjoint({"eu", "us"})
            assert await app.us.query(IS_STANDBY) == "t"
        if (row.arguments, row.exit_code) == (PLANNED, 0):
            await app.wait_until_ready()


async def test_a_repeated_run_verifies_the_primary_and_changes_nothing(lab):
    async with planned_databases(lab) as app:
        rows = await app.eu.query(COUNT)
        succeeds(await app.recover(PLANNED))
        assert "already in us" in succeeds(await app.recover(PLANNED)).out
        assert await app.us.query(COUNT) == rows
        assert await app.write_through("us") == {"us"}


async def test_the_status_names_a_database_of_the_group_that_has_no_hooks(lab):
    async with planned_databases(lab, 2) as app:
        await omit_the_second_database(app)
        status = await status_of(app)
        answer_for_eu = status.partition("Can we lose us now?")[0]
        assert f"shop/{app.databases[1].name} has no hooks" in answer_for_eu


def service(name, **spec):
    metadata = {"namespace": "shop", "name": name}
    return {
        "apiVersion": "gtm.internal/v1alpha1",
        "kind": "GlobalService",
        "metadata": metadata,
        "spec": spec,
    }


async def test_targets_without_a_health_check_add_the_caveat_that_the_forecast_has(lab):
    targets = [{"cluster": "eu", "address": "127.0.10.81"}, {"cluster": "us", "address": "127.0.11.81"}]
    routing = {"strategy": "failover", "order": ["eu", "us"]}
    caveat = "shop/site: the loss of eu would not be detected"
    async with planned_databases(lab) as app:
        await app.apply(service("site", hosts=["site.shop.example.com"], targets=targets, routing=routing))
        try:
            status = await app.wait_for_output("recovery status --site eu", caveat)
            assert "Can we lose eu now? yes, with caveats" in status
            await app.wait_for_output("whatif --without eu", caveat)
        finally:
            await lab.run("gtm delete GlobalService shop/site --force --reason 'the test has ended'")


async def test_a_service_that_only_eu_exports_decides_the_answer_until_it_is_bound_to_eu(lab):
    ports = [{"name": "postgres", "port": 5432, "protocol": "TCP"}]
    async with planned_databases(lab) as app:
        export_database(lab, "eu", {"address": app.eu.address, "port": app.eu.port}, name="reports")
        await app.apply(service("reports", ports=ports))
        try:
            status = await app.wait_for_output("recovery status --site eu", "shop/reports cannot fail over")
            assert "Can we lose eu now? no" in status
            await app.apply(service("reports", ports=ports, boundTo="eu"))
            await app.wait_for_output("recovery status --site eu", "lost with it: shop/reports")
            succeeds(await app.gtm("recovery status --site eu"))
            # The lab's shop/checkout needs a takeover, so the forecast fails for that service alone.
            lines = (await app.gtm("whatif --each")).out.splitlines()
            assert [line for line in lines if "shop/reports" in line] == [
                "without eu  bound: shop/reports is bound to eu, and is lost with it"
            ]
            succeeds(await app.recover(PLANNED))
            assert await app.write_through("us") == {"us"}
            succeeds(await app.gtm("drain eu --dry-run"))
        finally:
            await lab.run("gtm delete GlobalService shop/reports --force --reason 'the test has ended'")


async def test_the_outage_of_a_lost_site_includes_the_takeover(lab):
    """This test ends the shared lab's site eu, so it must stay the last one."""
    async with planned_databases(lab) as app:
        succeeds(await app.gtm("recovery status --site eu"))
        await crash_eu(app)
        await lab.kill_site("eu")
        lost_at = time.time()
        ran = succeeds(await app.recover(ACCEPTED))
        assert await app.write_through("us") == {"us"}
        promoted_at = (app.us.data_dir / "pg_wal" / "00000002.history").stat().st_mtime
        assert float(re.search(r"The outage took ([\d.]+) s", ran.out)[1]) >= promoted_at - lost_at
