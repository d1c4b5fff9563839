# SPDX-License-Identifier: Apache-2.0
"""Forecasts how a change or failure would move traffic."""
