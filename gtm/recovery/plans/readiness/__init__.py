# SPDX-License-Identifier: Apache-2.0
"""Decides whether each recovery plan would work now, and when its checks are due. Pure.

Running a plan belongs in `gtm.recovery.plans.run`.
"""
