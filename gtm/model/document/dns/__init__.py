# SPDX-License-Identifier: Apache-2.0
"""The DNS resource kinds: DnsZone, ClientMap and DnsPublication.

Zone files and record data are parsed in `gtm.dns`.
"""
