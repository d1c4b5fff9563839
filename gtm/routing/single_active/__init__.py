# SPDX-License-Identifier: Apache-2.0
"""Plans services with `routing.singleActive`, and decides which cluster their records name (ADR 0046).

The steps of a switchover are in `gtm.recovery.switchover`.
"""
