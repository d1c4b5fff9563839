# SPDX-License-Identifier: Apache-2.0
"""A multi-cluster fleet of real processes on one machine, for demos, drills and tests.

No process of a production fleet imports it.
"""
