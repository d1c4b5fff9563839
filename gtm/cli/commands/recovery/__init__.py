# SPDX-License-Identifier: Apache-2.0
"""The commands that recover from the loss of a site.

Their steps are in `gtm.takeover` and `gtm.recovery`.
"""
