# SPDX-License-Identifier: Apache-2.0
"""gtm: a multi-cluster global traffic manager. docs/architecture.md is the map of this tree."""

__version__ = "0.10.0.dev0"
"""The only source of the version. `make reference` copies it into the files that cannot read it."""
