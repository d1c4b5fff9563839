# SPDX-License-Identifier: Apache-2.0
"""The clients that repeat a drill's `http` probes, and the check of the surviving sites.

What their requests prove is decided in `gtm.drill.evidence`.
"""
