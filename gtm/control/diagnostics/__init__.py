# SPDX-License-Identifier: Apache-2.0
"""The checks of live fleet state behind `gtm doctor` and `gtm analyze`.

Checks that need only resources belong in `gtm.policy.analysis`.
"""
