# SPDX-License-Identifier: Apache-2.0
"""The `gtm` commands, in one subpackage for each task.

Output formats that several commands share belong in `gtm.cli.render`.
"""
