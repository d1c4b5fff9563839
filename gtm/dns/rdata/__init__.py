# SPDX-License-Identifier: Apache-2.0
"""Converts record data from presentation format to wire format.

Whole zone files are parsed in `gtm.dns.zones`.
"""
