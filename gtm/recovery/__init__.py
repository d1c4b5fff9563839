# SPDX-License-Identifier: Apache-2.0
"""Moves single-active services to another cluster: switchovers, and the recovery plans that run them. Pure.

The recovery of etcd's quorum is in `gtm.takeover`.
"""
