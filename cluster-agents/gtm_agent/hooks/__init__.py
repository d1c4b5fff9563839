# SPDX-License-Identifier: Apache-2.0
"""Runs the recovery hooks that are installed at this site, on a manager's order."""
