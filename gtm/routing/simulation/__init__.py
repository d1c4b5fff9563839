# SPDX-License-Identifier: Apache-2.0
"""Forecasts how a change or failure would move traffic.

Nothing here changes the plan that is served.
"""
