# SPDX-License-Identifier: Apache-2.0
"""Splits a configuration change into make-before-break phases.

The streams that deliver them are in `gtm.xds.server`.
"""
