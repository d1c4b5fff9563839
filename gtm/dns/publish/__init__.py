# SPDX-License-Identifier: Apache-2.0
"""Publishes hosts to external DNS through dynamic updates or external-dns objects.

Zone transfers to secondaries are in `gtm.dns.transfer`.
"""
