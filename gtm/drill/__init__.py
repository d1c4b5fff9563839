# SPDX-License-Identifier: Apache-2.0
"""Failover drills: forecasts, safety checks, the runner, measurements and reports.

Their storage and admission are in `gtm.control.drills`.
"""
