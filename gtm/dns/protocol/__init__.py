# SPDX-License-Identifier: Apache-2.0
"""The DNS wire protocol: names, messages, EDNS, cookies and TSIG.

Sockets belong in `gtm.dns.transport`.
"""
