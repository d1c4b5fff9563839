# SPDX-License-Identifier: Apache-2.0
"""Parses and validates the Envoy configuration in an EnvoyFilter.

Its patches are applied in `gtm.xds.patches`.
"""
