# SPDX-License-Identifier: Apache-2.0
"""Fits an installation to a Kubernetes platform, and reports the mismatches that it cannot fix.

Settings for every platform belong in `gtm.installer.values`.
"""
