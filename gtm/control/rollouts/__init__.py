# SPDX-License-Identifier: Apache-2.0
"""Checks, audits and stores the commands that operators give to rollouts."""
