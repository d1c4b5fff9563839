# SPDX-License-Identifier: Apache-2.0
"""The wheel's build hook. It adds the bundled files, and the C library if it compiles."""

import sys
import tempfile
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface
from packaging.tags import platform_tags

sys.path.insert(0, str(Path(__file__).parent))

from gtm.native.build import DNS_LOOP, PACKAGE, NotBuilt
from gtm.runtime import bundled


class WheelHook(BuildHookInterface):
    """Adds files to a wheel. It compiles into a temporary directory, so the source can be read-only."""

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        """Add the files and set the wheel's tag."""
        self._output = tempfile.TemporaryDirectory()
        if version == "editable":
            return
        for source in (bundled.AGENT, bundled.CHARTS, bundled.CRDS, *bundled.EXAMPLES.values()):
            if Path(self.root, source).exists():  # the images are built without them
                build_data["force_include"][source] = f"gtm/{bundled.DIRECTORY}/{source}"
        compiled = Path(self._output.name, DNS_LOOP.name)
        try:
            DNS_LOOP.compile(compiled)
        except NotBuilt as error:
            self.app.display_warning(f"building without the C library {DNS_LOOP.name}: {error}")
            return
        build_data["force_include"][str(compiled)] = str(DNS_LOOP.path().relative_to(PACKAGE.parent))
        # ctypes loads the library, so it depends on the platform but not on the Python version.
        # `make release` checks it with auditwheel, which then sets a manylinux tag.
        platform = next(tag for tag in platform_tags() if not tag.startswith(("manylinux", "musllinux")))
        build_data.update(tag=f"py3-none-{platform}", pure_python=False)

    def finalize(self, version: str, build_data: dict[str, Any], artifact_path: str) -> None:
        """Remove the compiler's output."""
        self._output.cleanup()
