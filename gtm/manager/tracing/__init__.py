# SPDX-License-Identifier: Apache-2.0
"""Traces how a change propagates, and exports the spans over OTLP.

The tracing of requests through gateways is in `gtm.xds.resources.telemetry`.
"""
