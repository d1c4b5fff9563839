# SPDX-License-Identifier: Apache-2.0
"""The cost of sending each source's traffic to each cluster. The planner and the policy analysis share it.

The shares that follow from these costs are computed in `gtm.routing`.
"""
