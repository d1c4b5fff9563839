# SPDX-License-Identifier: Apache-2.0
"""Loads a process's X509-SVID from files or the SPIFFE Workload API.

Issuance belongs in `gtm.identity.ca`.
"""
