# SPDX-License-Identifier: Apache-2.0
"""gtm: a multi-cluster global traffic manager. docs/architecture.md is the map of this tree."""

import os
import sys

from gtm import compat

__version__ = "0.9.0.dev0"
"""The only source of the version. `make reference` copies it into the files that cannot read it."""

# The variable does not start with `GTM_`, because such variables are settings.
if not compat.is_own_program(sys.orig_argv) and not os.environ.get("NO_GTM_ALIASES"):
    compat.install(compat.read_aliases(), compat.SUPPORTED)
