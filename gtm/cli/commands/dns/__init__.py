# SPDX-License-Identifier: Apache-2.0
"""The subcommands of `gtm dns`, which load on first use.

The queries and checks behind them belong in `gtm.dns.tools`.
"""
