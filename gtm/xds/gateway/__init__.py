# SPDX-License-Identifier: Apache-2.0
"""Adapts an assignment to one Envoy, and writes the Envoy's bootstrap file.

Resources that all gateways of a cluster share belong in `gtm.xds.resources`.
"""
