# SPDX-License-Identifier: Apache-2.0
"""The readiness and the runs of recovery plans (ADR 0049). Pure.

The move of a single service is in `gtm.recovery.switchover`.
"""
