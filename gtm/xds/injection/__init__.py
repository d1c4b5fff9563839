# SPDX-License-Identifier: Apache-2.0
"""Adds the sidecar to pods, for the agent's admission webhook and `gtm inject`. Pure.

The sidecar's Envoy configuration is in `gtm.xds.sidecar`.
"""
