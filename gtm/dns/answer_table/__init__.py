# SPDX-License-Identifier: Apache-2.0
"""The compiled answer table that DNS workers serve, and its inputs.

The steps that compile it are in `gtm.dns.compiler`.
"""
