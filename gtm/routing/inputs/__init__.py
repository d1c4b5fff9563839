# SPDX-License-Identifier: Apache-2.0
"""The planner's inputs: the fleet, each service, capacity and demand.

Whether a cluster is in rotation is decided in `gtm.health`.
"""
