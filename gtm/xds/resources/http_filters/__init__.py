# SPDX-License-Identifier: Apache-2.0
"""Envoy HTTP filters, with their interface in `feature` and those of the shared listeners in `table`.

Network filters belong in `gtm.xds.resources.listener`.
"""
