# SPDX-License-Identifier: Apache-2.0
"""Applies EnvoyFilter patches to the generated Envoy resources. Pure.

The EnvoyFilter itself is validated in `gtm.policy.envoy_filter`.
"""
