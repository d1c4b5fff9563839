# SPDX-License-Identifier: Apache-2.0
"""The rules of `gtm analyze`, grouped by the resource kind that they check.

Checks of live fleet state belong in `gtm.control.diagnostics`.
"""
