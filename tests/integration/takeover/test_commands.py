# SPDX-License-Identifier: Apache-2.0
"""`gtm takeover` and `gtm rejoin` where gtm manages no etcd member."""

import pytest

from gtm.takeover import systemd
from tests.support.command import Command


@pytest.mark.skipif(systemd.SETTINGS.parent.exists(), reason="gtm is installed on this machine")
@pytest.mark.parametrize(
    ("arguments", "exit_code", "text"),
    [
        (["takeover", "us"], 1, "--force-new-cluster"),
        (["takeover", "a; b", "--keep"], 1, "gtm takeover 'a; b' --endpoint"),
        (["rejoin", "eu"], 1, "--learner"),
        (["takeover", "us", "--keep", "--backup", "file"], 2, "exclude each other"),
        (["takeover", "us", "--lost", "eu"], 2, "need --endpoint"),
        (["takeover", "us", "--endpoint", "127.0.0.1:1", "--identity", "missing"], 2, "etcd's root identity"),
    ],
)
async def test_the_command_prints_the_steps_or_names_the_mistake(tmp_path, arguments, exit_code, text):
    result = await Command(tmp_path)(*arguments)
    assert result.code == exit_code, result
    assert text in result.out + result.err
