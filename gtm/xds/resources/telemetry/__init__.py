# SPDX-License-Identifier: Apache-2.0
"""Envoy access logs, metrics and tracing configuration.

The logs and metrics of gtm's own processes are in `gtm.runtime.telemetry`.
"""
