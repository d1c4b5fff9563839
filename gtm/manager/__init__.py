# SPDX-License-Identifier: Apache-2.0
"""The manager and DNS node processes: they watch the store, plan and publish. Start at `app`.

The planning rules are in `gtm.routing`.
"""
