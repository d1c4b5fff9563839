# SPDX-License-Identifier: Apache-2.0
"""Upgrades a fleet while clients write to single-active services."""

import pytest

from tests.upgrade.database import Database
from tests.upgrade.fleet import old_fleet, wait_until_empty
from tests.upgrade.release import CURRENT, old_release
from tests.upgrade.test_rolling_upgrade import check_imports, check_no_nack, restart, stats

pytestmark = [pytest.mark.faults, pytest.mark.integration, pytest.mark.timeout(1200)]


async def test_an_upgrade_keeps_one_writer_and_a_switchover_cuts_older_sessions(tmp_path):
    # With the lab's short drain time, a listener update would end the old sessions before the switchover.
    async with (
        old_fleet(tmp_path, old_release(), drain_time_s=1200) as fleet,
        Database(fleet, "moving").running(has_leader_check=True) as moving,
        Database(fleet, "staying").running() as staying,
    ):
        old_sessions = set(staying.sessions)
        assert len(old_sessions) == len(fleet.gateways)

        async def upgrade(*names):
            for name in names:
                await restart(fleet, name, CURRENT)
            await fleet.settle()
            await staying.expect_writes("eu")
            assert staying.sessions == old_sessions, f"the upgrade of {names} cut sessions"
            print(f"upgraded {', '.join(names)}", flush=True)

        await upgrade("manager-1")
        await moving.switch_over(CURRENT, "us", "manager-2")

        await upgrade("manager-2", *fleet.dns_nodes, "agent-eu")
        await moving.switch_over(fleet.old, "eu", "manager-1")
        await moving.switch_over(CURRENT, "us", "manager-1")

        await upgrade("agent-us", "agent-ap")
        await staying.switch_over(CURRENT, "us", "manager-1")
        await moving.expect_writes("us")

        assert moving.writing_sites == ["eu", "us", "eu", "us"]
        assert staying.writing_sites == ["eu", "us"]
        await check_imports(fleet)
        for name in fleet.gateways:
            await check_no_nack(fleet, name)


async def test_an_upgrade_in_mixed_order_drains_no_tcp_session(tmp_path):
    async with (
        old_fleet(tmp_path, old_release(), drain_time_s=1) as fleet,
        Database(fleet, "db").running() as database,
    ):
        old_sessions = set(database.sessions)

        async def find_draining() -> list[str]:
            pattern = "^listener_manager.total_.*(draining|warming)$"
            return [name for name in fleet.gateways if any((await stats(fleet, name, pattern)).values())]

        # The agent of eu meets the old managers, and the other old agents meet the new ones.
        for name in ("agent-eu", *fleet.managers, "agent-us", "agent-ap"):
            await restart(fleet, name, CURRENT)
            await wait_until_empty(find_draining)
            await database.expect_writes("eu")
            assert database.sessions == old_sessions, f"the upgrade of {name} cut sessions"
