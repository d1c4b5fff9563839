# SPDX-License-Identifier: Apache-2.0
"""Envoy transport sockets, SDS secrets and trust bundles.

The TLS of gtm's own processes is in `gtm.identity.mtls`.
"""
