# SPDX-License-Identifier: Apache-2.0
"""Shows what a change of resources would break, starting at `gtm.control.preview.warnings`.

Changes are written in `gtm.control.writes`.
"""
