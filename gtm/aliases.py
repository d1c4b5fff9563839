# SPDX-License-Identifier: Apache-2.0
"""The alias table as Python values, as release 0.2.0 had it. The table itself is `gtm/aliases.txt`."""

from gtm import compat

SUPPORTED = compat.SUPPORTED
ALIASES = compat.read_aliases()
