# SPDX-License-Identifier: Apache-2.0
"""The `recovery` fault, which runs a RecoveryPlan there and back."""
