# SPDX-License-Identifier: Apache-2.0
"""Asks a zone's other name servers whether they still answer with a site that this node has drained.

The safety checks of a fleet's drains are in `gtm.routing.guards`.
"""
