# SPDX-License-Identifier: Apache-2.0
"""One command takes over etcd and moves the application, after the primary's site has died."""

import re

import pytest

from gtm.lab.hooks import install_hook
from tests.disaster import test_lost_standby
from tests.disaster.database import Database
from tests.disaster.on_call import Operator
from tests.support.recovery_simulator import recovery_plan
from tests.support.waiting import until_answered

pytestmark = [pytest.mark.integration, pytest.mark.faults, pytest.mark.timeout(900)]
lab = test_lost_standby.lab


async def test_a_fenced_run_takes_over_first(lab, tmp_path):
    database, operator, plan = Database(lab), Operator(lab, "us", print), recovery_plan()
    for site in ("eu", "us"):
        for name, role in plan.spec.hooks:
            install_hook(lab.paths.hooks(site), "shop", name, role, "echo gtm-data-age: 29")
    (tmp_path / "plan.json").write_text(plan.model_dump_json(exclude_none=True))
    await operator.run(f"gtm apply -f {tmp_path}/plan.json")

    async def can_run():
        return (await operator.attempt("gtm recovery run shop --to us --dry-run")).code == 0

    await until_answered(can_run, pause_s=1.0)
    async with database.writers():
        await database.expect_writes(["eu", "us"], "eu")
        for target in ("us", "eu"):
            await operator.run(f"gtm recovery run shop --to {target} --yes")
            await database.expect_writes(["eu", "us"], target)
        await lab.kill(lab.processes_at(["eu"]))
        assert (await operator.attempt("gtm recovery run shop --to us --fenced ue --yes")).code == 2
        ran = await operator.run("gtm recovery run --all --to us --fenced eu --yes")
        assert "us takes over first" in ran.out
        assert int(re.search(r"loses up to (\d+) s", ran.out)[1]) < 29
        await database.expect_writes(["us"], "us")
    database.require_one_writer(["eu", "us", "eu", "us"])
