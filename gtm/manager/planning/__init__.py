# SPDX-License-Identifier: Apache-2.0
"""The planning loop, its ledger writes and its state cache on disk.

The rules that compute a plan are in `gtm.routing`.
"""
