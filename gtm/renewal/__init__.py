# SPDX-License-Identifier: Apache-2.0
"""Renews the certificates from gtm's CA, in Kubernetes Secrets (ADR 0042) and on VMs (ADR 0050).

The CA itself is in `gtm.identity`.
"""
