# SPDX-License-Identifier: Apache-2.0
"""The `recovery` fault, which runs a RecoveryPlan there and back.

The state machine of a run is in `gtm.recovery.plans`.
"""
