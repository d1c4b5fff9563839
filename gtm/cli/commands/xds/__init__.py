# SPDX-License-Identifier: Apache-2.0
"""The subcommands of `gtm xds`, which load on first use.

The builders of Envoy's configuration are in `gtm.xds`.
"""
