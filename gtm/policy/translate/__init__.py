# SPDX-License-Identifier: Apache-2.0
"""Translates Istio and Gateway API resources into gtm's policy values.

Envoy's configuration is built from these values in `gtm.xds`.
"""
