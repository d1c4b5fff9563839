# SPDX-License-Identifier: Apache-2.0
"""Prepares a machine that runs the units of deploy/systemd.

The files of a tie-breaker are written by `gtm.installer.tie_breaker`.
"""
