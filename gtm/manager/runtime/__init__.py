# SPDX-License-Identifier: Apache-2.0
"""Runs the manager's slow work in worker threads.

Code that every process needs belongs in `gtm.runtime`.
"""
