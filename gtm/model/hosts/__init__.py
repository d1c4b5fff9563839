# SPDX-License-Identifier: Apache-2.0
"""Which zones and publications admit a host, which namespace owns it, and whether DNS serves it.

The records of a host are built in `gtm.dns.compiler`.
"""
