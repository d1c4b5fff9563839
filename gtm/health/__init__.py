# SPDX-License-Identifier: Apache-2.0
"""Decides from reports, votes and overrides whether a cluster is in rotation. Pure.

The checks themselves run in `gtm.monitor`.
"""
