# SPDX-License-Identifier: Apache-2.0
"""The files and commands of the guide "Fail over a database"."""

import re
from pathlib import Path

import yaml

_GUIDES = Path(__file__).parents[2] / "docs" / "guides"
TEXT = (_GUIDES / "database.md").read_text()


def _blocks(language, text=TEXT):
    return re.findall(rf"```{language}\n(.*?)```", text, re.DOTALL)


(SERVICE,), (PLAN,), (PATRONI_CHECK,), POLICIES = (
    list(yaml.safe_load_all(block)) for block in _blocks("yaml")
)
(PROMOTION_SCRIPT,) = _blocks("bash")
OPENING_COMMANDS, PLAN_COMMANDS, MOVE_COMMANDS, SWITCHOVER_COMMANDS = (
    block.splitlines() for block in _blocks("sh")
)


def redis_check():
    section = (_GUIDES / "health-checks.md").read_text().partition("### Redis")[2]
    return yaml.safe_load(_blocks("yaml", section)[0])["healthCheck"]


def replication_manifests():
    (link,) = re.findall(r"\]\((\S+/database-replication.yaml)\)", TEXT)
    return list(yaml.safe_load_all((_GUIDES / link).read_text()))


def identity_faults():
    """Return the cells of the last table, by fault."""
    table = re.sub(r"\[(.*?)\]\(.*?\)", r"\1", TEXT[TEXT.index("| Fault | Open sessions") :])
    rows = (line.strip("| ").split(" | ") for line in table.partition("\n\n")[0].splitlines()[2:])
    return {fault: cells for fault, *cells in rows}
