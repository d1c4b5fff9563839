# SPDX-License-Identifier: Apache-2.0
"""Measures a drill, evaluates its expectations and renders its report.

Faults are injected by `gtm.drill.runner`.
"""
