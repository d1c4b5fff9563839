# SPDX-License-Identifier: Apache-2.0
"""Envoy listeners (LDS) for HTTP, HTTP/3 and TCP traffic.

Their HTTP filters are built in `gtm.xds.resources.http_filters`.
"""
