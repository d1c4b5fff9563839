# SPDX-License-Identifier: Apache-2.0
"""Mutual TLS with SPIFFE ID verification, for Python's ssl module and gRPC.

The TLS configuration of Envoy is in `gtm.xds.resources.tls`.
"""
