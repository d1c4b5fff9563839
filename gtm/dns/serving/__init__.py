# SPDX-License-Identifier: Apache-2.0
"""The components of a DNS worker process. gtm.dns.worker connects them to one event loop."""
