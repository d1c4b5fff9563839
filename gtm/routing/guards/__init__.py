# SPDX-License-Identifier: Apache-2.0
"""Safety checks that reject or delay a dangerous override.

Overrides are stored by `gtm.control.writes`.
"""
