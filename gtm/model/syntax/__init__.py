# SPDX-License-Identifier: Apache-2.0
"""Parsers for the small languages in resources: CEL, RE2, durations and others.

YAML is parsed in `gtm.settings`.
"""
