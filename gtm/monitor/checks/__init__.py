# SPDX-License-Identifier: Apache-2.0
"""Runs HTTP, HTTPS, TCP, gRPC and ping health checks for witnesses and agents, starting at `scheduler`.

Voting on the results belongs in `gtm.monitor.witness`.
"""
