# SPDX-License-Identifier: Apache-2.0
"""Renews the certificates on VMs, through signers that hold the CA keys (ADR 0050).

Certificates in Kubernetes Secrets are renewed by `gtm.renewal.job`.
"""
