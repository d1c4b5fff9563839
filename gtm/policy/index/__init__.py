# SPDX-License-Identifier: Apache-2.0
"""Looks up resources by kind, host, port and listener.

What the resources mean for traffic is decided in `gtm.policy.translate`.
"""
