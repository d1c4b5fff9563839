# SPDX-License-Identifier: Apache-2.0
"""Background tasks of a manager: trust bundles, drills and retention.

The planning loop is in `gtm.manager.planning`.
"""
