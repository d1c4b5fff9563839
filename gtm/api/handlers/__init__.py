# SPDX-License-Identifier: Apache-2.0
"""The HTTP request handlers, one module for each group of routes.

Audited changes and views belong in `gtm.control`.
"""
