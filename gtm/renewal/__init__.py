# SPDX-License-Identifier: Apache-2.0
"""Renews the certificates in a Kubernetes installation's Secrets, without cert-manager (ADR 0042)."""
