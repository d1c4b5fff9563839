# SPDX-License-Identifier: Apache-2.0
"""Lets `gtm fleet apply` continue without the clusters that are down, and keeps them in the fleet.

Regaining etcd's quorum belongs in `gtm.takeover`.
"""
