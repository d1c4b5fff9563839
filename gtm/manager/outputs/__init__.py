# SPDX-License-Identifier: Apache-2.0
"""Delivers each plan to DNS workers, agents and external DNS providers.

The plan is computed in `gtm.manager.planning`.
"""
