# SPDX-License-Identifier: Apache-2.0
"""Envoy clusters (CDS) and their endpoints (EDS).

Their transport sockets are built in `gtm.xds.resources.tls`.
"""
