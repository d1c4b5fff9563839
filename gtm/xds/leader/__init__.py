# SPDX-License-Identifier: Apache-2.0
"""Lets Envoy follow a database's leader, and end the sessions of a demoted endpoint (ADR 0048). Pure.

The preferred cluster is chosen in `gtm.routing.single_active`.
"""
