# SPDX-License-Identifier: Apache-2.0
"""One short disaster, and the lab rehearsal of the runbook "Recover from a lost site"."""

import re
import shlex
from dataclasses import replace
from functools import partial
from pathlib import Path

import pytest

from gtm.lab.faults.network_partition import partition_unsupported_reason
from tests.disaster.runner import play
from tests.disaster.scenario import generate
from tests.support.command import Command
from tests.support.waiting import until_answered

pytestmark = [pytest.mark.integration, pytest.mark.faults, pytest.mark.timeout(900)]
GUIDE = Path(__file__).parents[2] / "docs/recovery/lost-site.md"


async def test_the_suggested_commands_recover_from_a_partition(tmp_path):
    if reason := partition_unsupported_reason():
        pytest.skip(reason)
    await play(replace(generate(21), second_loss=""), tmp_path, print)


@pytest.mark.parametrize("seed", [27, 21], ids=["before a rejoin", "after a rejoin"])
async def test_the_suggested_commands_recover_from_a_second_loss(tmp_path, seed):
    if reason := partition_unsupported_reason():
        pytest.skip(reason)
    await play(generate(seed), tmp_path, print)


async def test_the_guides_commands_fail_over_and_back(tmp_path):
    rehearsal = GUIDE.read_text().partition("## Rehearse in the lab")[2].partition("\n## ")[0]
    lines = "".join(re.findall(r"```sh\n(.*?)```", rehearsal, re.DOTALL)).splitlines()
    assert "gtm takeover us --yes" in lines
    gtm = Command(tmp_path, XDG_STATE_HOME=str(tmp_path))

    async def prints(arguments, text):
        return text in (await gtm(*arguments)).out

    try:
        for line in lines:
            command, _, expected = line.partition("# soon: ")
            arguments = shlex.split(command)[1:]
            if expected:
                await until_answered(partial(prints, arguments, expected), pause_s=0.5)
            else:
                ran = await gtm(*arguments, timeout_s=400)
                assert ran.code == 0, f"{line}\n{ran.out}{ran.err}"
    finally:
        await gtm("lab", "down")
