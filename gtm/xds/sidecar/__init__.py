# SPDX-License-Identifier: Apache-2.0
"""Envoy configuration for sidecars: the bootstrap, the inbound listeners and each sidecar's snapshot.

Adding a sidecar to a pod belongs in `gtm.xds.injection`.
"""
