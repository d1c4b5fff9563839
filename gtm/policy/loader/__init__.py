# SPDX-License-Identifier: Apache-2.0
"""Checks that run while a manifest is loaded, such as for unsupported fields.

Checks across resources belong in `gtm.policy.analysis`.
"""
