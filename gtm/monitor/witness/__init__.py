# SPDX-License-Identifier: Apache-2.0
"""Probes the gateways of other clusters and votes on their reachability.

The votes are counted in `gtm.health`.
"""
