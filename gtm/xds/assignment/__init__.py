# SPDX-License-Identifier: Apache-2.0
"""Receives a cluster's assignment from a manager over delta xDS.

The assignment is built in `gtm.xds.translator`.
"""
