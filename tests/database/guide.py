# SPDX-License-Identifier: Apache-2.0
"""The files and commands of the guide "Fail over a database"."""

import re
from pathlib import Path

import yaml

_TEXT = (Path(__file__).parents[2] / "docs" / "guides" / "database.md").read_text()


def _blocks(language):
    return re.findall(rf"```{language}\n(.*?)```", _TEXT, re.DOTALL)


SERVICE, PATRONI_CHECK = map(yaml.safe_load, _blocks("yaml"))
(PROMOTION_SCRIPT,) = _blocks("bash")
OPENING_COMMANDS, SWITCHOVER_COMMANDS = (block.splitlines() for block in _blocks("sh"))
