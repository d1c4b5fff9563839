# SPDX-License-Identifier: Apache-2.0
"""The components of a DNS worker process, which `gtm.dns.worker` connects to one event loop.

The parent process is in `gtm.dns.supervisor`.
"""
