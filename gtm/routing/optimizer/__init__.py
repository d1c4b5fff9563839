# SPDX-License-Identifier: Apache-2.0
"""Assigns demand to limited capacity by solving a min-cost flow problem.

Shares that need no capacity are computed in `gtm.routing.shares`.
"""
