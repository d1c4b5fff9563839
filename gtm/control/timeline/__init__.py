# SPDX-License-Identifier: Apache-2.0
"""The timeline: a bounded, stored summary of what the ledger, the audit log and the rollouts record.

The planner never reads it.
"""
