# SPDX-License-Identifier: Apache-2.0
"""Envoy route configurations (RDS): virtual hosts, routes and retries.

The routes of TCP ports are in `gtm.xds.resources.listener`.
"""
