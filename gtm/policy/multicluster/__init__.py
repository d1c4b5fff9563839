# SPDX-License-Identifier: Apache-2.0
"""Derives services from Multicluster Services API exports and ingress hosts.

The agent, not this package, reads the exports from Kubernetes.
"""
