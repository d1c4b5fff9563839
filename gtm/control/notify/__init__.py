# SPDX-License-Identifier: Apache-2.0
"""Notifications: a durable log of decisions in the store, and its delivery to webhooks and Slack.

What counts as an incident is decided in `gtm.incidents`.
"""
