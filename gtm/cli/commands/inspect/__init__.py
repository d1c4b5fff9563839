# SPDX-License-Identifier: Apache-2.0
"""The commands that show and explain the state of the fleet.

Commands that move traffic belong in `gtm.cli.commands.traffic`.
"""
