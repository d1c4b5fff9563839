# SPDX-License-Identifier: Apache-2.0
"""The subcommands of `gtm drill`, which load on first use.

The runner and the reports are in `gtm.drill`.
"""
