# SPDX-License-Identifier: Apache-2.0
"""Built-in geography: the areas that clients are grouped into, and the locations of cloud regions.

The lookup of a client's address is in `gtm.dns.geo`.
"""
