# SPDX-License-Identifier: Apache-2.0
"""Computes the one list of incidents that status, the dashboard, metrics and notifications show. Pure.

It reports decisions, and moves no traffic.
"""
