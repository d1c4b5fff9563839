# SPDX-License-Identifier: Apache-2.0
"""Lists and finds the files outside `gtm/` that the wheel ships. `hatch_build.py` adds them."""

from pathlib import Path

DIRECTORY = "share"
"""The directory of the installed package that holds the files, under their paths in the source tree."""

AGENT = "cluster-agents/gtm_agent"
"""The lab's copy of the agent. It stays off `sys.path`, so it cannot conflict with `gtm-cluster-agent`."""

CHARTS = "deploy/helm"
CRDS = "deploy/crds"
"""The Helm charts and CustomResourceDefinitions that `gtm fleet` installs."""

IMAGE_PREFIX = ""
"""The registry and path of a release's images, with a final slash. `make release` fills it in."""

EXAMPLES = {
    "scenarios": "multicluster-kind/scenarios",
    "systemd": "deploy/systemd",
    "grafana": "deploy/grafana",
    "prometheus": "deploy/prometheus",
}
"""The directories that `gtm examples` writes, and their sources."""


def bundled_file_path(source_path: str) -> Path:
    """Return a bundled path in the installed package, or else in the checkout."""
    package = Path(__file__).parents[1]
    return (package / DIRECTORY if (package / DIRECTORY).is_dir() else package.parent) / source_path
