# SPDX-License-Identifier: Apache-2.0
"""Messages and state files that the DNS supervisor and its workers exchange.

The messages of DNS itself are in `gtm.dns.protocol`.
"""
