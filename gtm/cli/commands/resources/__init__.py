# SPDX-License-Identifier: Apache-2.0
"""The commands that change, analyze, audit and restore resources.

The validation rules are in `gtm.policy`.
"""
