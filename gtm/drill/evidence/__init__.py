# SPDX-License-Identifier: Apache-2.0
"""Decides whether a drill can measure its expectations, and whether its requests prove a pass. Pure.

The requests are sent by `gtm.drill.clients`.
"""
