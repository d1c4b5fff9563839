# SPDX-License-Identifier: Apache-2.0
"""The optional C fast path of the DNS workers: its sources and Python bindings.

It affects only speed: queries that it cannot answer with certainty go to `gtm.dns.cache.response_cache`.
"""
