# SPDX-License-Identifier: Apache-2.0
"""The wheel's build hook. It adds the bundled files."""

import sys
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface

sys.path.insert(0, str(Path(__file__).parent))

from gtm.runtime import bundled


class WheelHook(BuildHookInterface):
    """Adds files to a wheel."""

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        """Add the files."""
        if version == "editable":
            return
        for source in (bundled.AGENT, bundled.CHARTS, bundled.CRDS, *bundled.EXAMPLES.values()):
            if Path(self.root, source).exists():  # the images are built without them
                build_data["force_include"][source] = f"gtm/{bundled.DIRECTORY}/{source}"
