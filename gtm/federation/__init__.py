# SPDX-License-Identifier: Apache-2.0
"""Fetches, parses and publishes the trust bundles that trust domains exchange.

A process's own certificates are in `gtm.identity`.
"""
