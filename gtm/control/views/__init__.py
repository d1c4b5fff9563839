# SPDX-License-Identifier: Apache-2.0
"""Builds the read-only views of fleet state that the API returns.

Changes belong in `gtm.control.writes`.
"""
