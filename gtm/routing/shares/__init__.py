# SPDX-License-Identifier: Apache-2.0
"""Computes traffic shares and fallbacks for each routing strategy.

The solver for limited capacity is in `gtm.routing.optimizer`.
"""
