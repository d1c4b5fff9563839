# SPDX-License-Identifier: Apache-2.0
"""Builds the optional C library of the DNS loop. Its sources are in `gtm.dns.native`, not here."""
