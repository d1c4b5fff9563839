# SPDX-License-Identifier: Apache-2.0
"""The failover demo: its steps, observations and results.

The processes that it uses are started by `gtm.lab.lab`.
"""
