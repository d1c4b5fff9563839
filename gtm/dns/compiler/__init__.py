# SPDX-License-Identifier: Apache-2.0
"""The steps that compile zones and a routing plan into an answer table.

The table's types are in `gtm.dns.answer_table`.
"""
