# SPDX-License-Identifier: Apache-2.0
"""Copies `gtm.__version__` into the files that cannot read it.

Helm reads only Chart.yaml, and the agent's sdist and image are built without the directory `gtm` beside them.
"""

import re

from packaging.version import Version

from gtm import __version__
from tests.reference.charts import CHARTS, ROOT


def semver(version: str) -> str:
    """Return a Python version as SemVer, which Helm requires: 0.3.0.dev0 becomes 0.3.0-dev.0."""
    parsed = Version(version)
    labels = [*(parsed.pre or ()), *(("dev", parsed.dev) if parsed.is_devrelease else ())]
    release = f"{parsed.major}.{parsed.minor}.{parsed.micro}"
    return f"{release}-{'.'.join(map(str, labels))}" if labels else release


def versioned_files(version: str = __version__) -> dict[str, str]:
    """Return each file with its version lines rewritten, by repository path."""
    agent = {'version = "': version, '  "gtm-traffic-manager==': version}
    chart = {"version: ": semver(version), "appVersion: ": version}
    files = {"cluster-agents/pyproject.toml": agent}
    files |= {f"deploy/helm/{name}/Chart.yaml": chart for name in CHARTS}
    return {path: _rewrite(path, values) for path, values in files.items()}


def _rewrite(path: str, values: dict[str, str]) -> str:
    """Replace the version that follows each line prefix."""
    text = (ROOT / path).read_text(encoding="utf-8")
    for prefix, value in values.items():
        text, count = re.subn(rf"^{re.escape(prefix)}[\w.-]+", prefix + value, text, flags=re.MULTILINE)
        assert count == 1, f"{path} must have one line that starts with {prefix!r}"
    return text
