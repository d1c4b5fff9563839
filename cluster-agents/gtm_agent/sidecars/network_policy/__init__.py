# SPDX-License-Identifier: Apache-2.0
"""Finds the calls whose path through the gateways a NetworkPolicy blocks or cannot check."""
