# SPDX-License-Identifier: Apache-2.0
"""Builds DNS responses: lookup, signing and rate limiting.

Receiving and sending them belongs in `gtm.dns.transport`.
"""
