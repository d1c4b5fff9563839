# SPDX-License-Identifier: Apache-2.0
"""The authoritative DNS server, and the publication of its answers at other providers.

It serves a plan and never decides one.
"""
