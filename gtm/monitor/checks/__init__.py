# SPDX-License-Identifier: Apache-2.0
"""Runs HTTP, HTTPS, TCP, gRPC and ping health checks for witnesses and agents. Start at `scheduler`."""
