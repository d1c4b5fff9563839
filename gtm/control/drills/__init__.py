# SPDX-License-Identifier: Apache-2.0
"""Admits, records and stops drills on the manager."""
