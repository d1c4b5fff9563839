# SPDX-License-Identifier: Apache-2.0
"""Caches translation results until the resources that they read change.

The translation itself is in `gtm.policy.translate`.
"""
