# SPDX-License-Identifier: Apache-2.0
"""The Gateway API resource kinds that gtm accepts, and their fields.

Their translation is in `gtm.policy.translate`.
"""
