# SPDX-License-Identifier: Apache-2.0
"""Parses zone files and validates the records of a zone.

The records of services are added in `gtm.dns.compiler`.
"""
