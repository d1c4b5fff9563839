# SPDX-License-Identifier: Apache-2.0
"""The state machine of rollouts across clusters: operator commands, checks and automatic steps. Pure.

Its records are stored by `gtm.control.rollouts` and `gtm.manager.tasks`.
"""
