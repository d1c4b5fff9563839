# SPDX-License-Identifier: Apache-2.0
"""Syncs resources from a Kubernetes cluster to the fleet through the managers' API.

It never writes to etcd.
"""
