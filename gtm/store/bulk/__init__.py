# SPDX-License-Identifier: Apache-2.0
"""Changes that are too large for one etcd transaction (ADR 0035).

They are validated and audited in `gtm.control.writes`.
"""
