# SPDX-License-Identifier: Apache-2.0
"""Admits, records and stops drills on the manager.

The runner and the reports are in `gtm.drill`.
"""
