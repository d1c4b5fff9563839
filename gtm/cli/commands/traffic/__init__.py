# SPDX-License-Identifier: Apache-2.0
"""The commands that move traffic: drains, overrides and rollouts.

Their safety checks are in `gtm.routing` and `gtm.control`.
"""
