# SPDX-License-Identifier: Apache-2.0
"""Seeded configurations and calls."""
