# SPDX-License-Identifier: Apache-2.0
"""Outbound zone transfers (AXFR and IXFR) and NOTIFY messages to secondaries.

Publication through a provider's API is in `gtm.dns.publish`.
"""
