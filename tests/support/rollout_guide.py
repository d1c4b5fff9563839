# SPDX-License-Identifier: Apache-2.0
"""The manifests and commands of docs/routing/rollouts.md, so that tests run what the guide shows."""

import re
import shlex
from pathlib import Path

ROOT = Path(__file__).parents[2]
GUIDE = (ROOT / "docs/routing/rollouts.md").read_text()
(MANIFEST,) = [
    block for block in re.findall(r"```yaml\n(.*?)```", GUIDE, re.DOTALL) if "kind: Rollout" in block
]
EXAMPLE = (ROOT / "deploy" / "examples" / "rollouts.yaml").read_text()


def commands(program):
    """Return the arguments of each line in the guide's shell examples that runs `program`."""
    lines = "".join(re.findall(r"```sh\n(.*?)```", GUIDE, re.DOTALL)).splitlines()
    return [shlex.split(line)[1:] for line in lines if line.startswith(f"{program} ")]
