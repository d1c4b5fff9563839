# SPDX-License-Identifier: Apache-2.0
"""DNSSEC key management, online signing (ADR 0026) and compact denial of existence.

The TSIG signatures of messages are in `gtm.dns.protocol`.
"""
