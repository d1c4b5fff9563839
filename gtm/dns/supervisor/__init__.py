# SPDX-License-Identifier: Apache-2.0
"""Starts DNS worker processes, restarts them and gives them answer tables.

Code that answers queries belongs in `gtm.dns.serving`.
"""
