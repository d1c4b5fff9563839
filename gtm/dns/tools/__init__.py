# SPDX-License-Identifier: Apache-2.0
"""The code behind the `gtm dns` query, check, export and benchmark commands.

Their options and output are in `gtm.cli.commands.dns`.
"""
