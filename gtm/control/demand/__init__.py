# SPDX-License-Identifier: Apache-2.0
"""Records the history of demand, and keeps its forecasts, alerts and metrics current.

The forecasting models are in `gtm.forecast`.
"""
