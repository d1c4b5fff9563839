# SPDX-License-Identifier: Apache-2.0
"""A takeover or rejoin names an etcd member's expired certificate."""

from dataclasses import replace

import pytest

from gtm.model.errors import ConfigError, StoreUnavailable
from gtm.takeover.member_state import wait_for_quorum
from gtm.takeover.rejoin import plan_rejoin
from gtm.takeover.takeover import plan_takeover
from tests.integration.manager.stage import running
from tests.integration.takeover.machines import Machines
from tests.integration.takeover.test_processes import manager_at_us
from tests.support.expiry import DAY_S, with_dates

pytestmark = pytest.mark.integration


async def test_recovery_names_the_expired_member(tmp_path):
    async with Machines(tmp_path) as machines:
        path = tmp_path / "etcd/svid.pem"
        path.write_bytes(with_dates(path.read_bytes(), tmp_path / "ca/intermediate.key", -DAY_S, -60))
        site = replace(machines.sites["us"], probe_timeout_s=90)
        for step in (plan_takeover, plan_rejoin, wait_for_quorum):
            with pytest.raises(ConfigError, match=r"etcd member us expired at .*gtm ca renew"):
                await step(site)
        await machines.processes.kill("us")
        with pytest.raises(StoreUnavailable, match="etcd member eu expired at"):
            await plan_rejoin(site)
        assert "etcd member eu expired at" in " ".join((await plan_takeover(site)).failed_checks)


@pytest.mark.faults
async def test_the_preview_of_a_takeover_names_an_expired_manager(tmp_path):
    async with Machines(tmp_path) as machines:
        path = tmp_path / "manager/svid.pem"
        path.write_bytes(with_dates(path.read_bytes(), tmp_path / "ca/intermediate.key", -DAY_S, -60))
        async with running(await manager_at_us(machines)):
            await machines.processes.kill(*machines.sites)
            plan = await plan_takeover(machines.sites["us"])
    assert "manager has an expired certificate; renew it with `sudo gtm ca renew`" in str(plan.warnings)
    assert not plan.failed_checks
