# SPDX-License-Identifier: Apache-2.0
"""Checks, audits and stores the commands that operators give to rollouts.

The state machine is in `gtm.routing.rollout`.
"""
