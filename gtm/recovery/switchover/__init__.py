# SPDX-License-Identifier: Apache-2.0
"""Moves the active cluster of single-active services: observations and the state machine (ADR 0046). Pure.

Sequences of switchovers and hooks belong in `gtm.recovery.plans`.
"""
