# SPDX-License-Identifier: Apache-2.0
"""Runs health checks, and casts a witness's votes.

What the results mean for traffic is decided in `gtm.health`.
"""
