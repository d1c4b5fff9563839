# SPDX-License-Identifier: Apache-2.0
"""The wheel's build hook. It checks the Python version, and adds the bundled files.

This file and its imports must also run on an older Python, which needs to print the error.
"""

import sys
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface

sys.path.insert(0, str(Path(__file__).parent))

from gtm.runtime import bundled


class WheelHook(BuildHookInterface):
    """Adds files to a wheel."""

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        """Check the Python version, and add the files."""
        self._check_python()
        if version == "editable":
            return
        for source in (bundled.AGENT, bundled.CHARTS, bundled.CRDS, *bundled.EXAMPLES.values()):
            if Path(self.root, source).exists():  # the images are built without them
                build_data["force_include"][source] = f"gtm/{bundled.DIRECTORY}/{source}"

    def _check_python(self) -> None:
        """Exit if Python is too old. Debian 12's pip would first fail on a dependency, and blame that."""
        project, running = self.metadata.core, ".".join(map(str, sys.version_info[:3]))
        if running not in project.python_constraint:
            sys.exit(
                f"gtm needs Python {project.requires_python.removeprefix('>=')} or later, "
                f"but this is Python {running}. README.md shows how to install a newer Python."
            )
