# SPDX-License-Identifier: Apache-2.0
"""The files and commands of the guide "Fail over a database"."""

import re
from pathlib import Path

import yaml

_ROOT = Path(__file__).parents[2]
_PAGE = _ROOT / "docs/recovery/databases.md"
TEXT = _PAGE.read_text()


def _block(heading, language, text=TEXT):
    """Return the first block in this language after the heading."""
    section = text[text.index(f"# {heading}\n") :]
    return re.findall(rf"```{language}\n(.*?)```", section, re.DOTALL)[0]


SERVICE = yaml.safe_load(_block("Open the primary", "yaml"))
OPENING_COMMANDS = _block("Open the primary", "sh").splitlines()
PLAN = yaml.safe_load(_block("Write the plan", "yaml"))
PLAN_COMMANDS = _block("Write the plan", "sh").splitlines()
MOVE_COMMANDS = _block("Move the primary", "sh").splitlines()
PROMOTION_SCRIPT = _block("Switch over without a plan", "bash")
SWITCHOVER_COMMANDS = _block("Switch over without a plan", "sh").splitlines()
PATRONI_CHECK = yaml.safe_load(_block("Follow Patroni", "yaml"))
POLICIES = list(yaml.safe_load_all(_block("Allow one service account", "yaml")))


def redis_check():
    text = (_ROOT / "docs/routing/health-checks.md").read_text()
    return yaml.safe_load(_block("Redis", "yaml", text))["healthCheck"]


def replication_manifests():
    (link,) = re.findall(r"\]\((\S+/database-replication.yaml)\)", TEXT)
    return list(yaml.safe_load_all((_PAGE.parent / link).read_text()))


def identity_faults():
    """Return the cells of the table of identity faults, by fault."""
    table = re.sub(r"\[(.*?)\]\(.*?\)", r"\1", TEXT[TEXT.index("| Fault | Open sessions") :])
    rows = (line.strip("| ").split(" | ") for line in table.partition("\n\n")[0].splitlines()[2:])
    return {fault: cells for fault, *cells in rows}
