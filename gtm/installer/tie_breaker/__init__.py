# SPDX-License-Identifier: Apache-2.0
"""A tie-breaker on a VM. In a Kubernetes cluster, a tie-breaker is installed like any other site."""
