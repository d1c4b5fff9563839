# SPDX-License-Identifier: Apache-2.0
"""The audited changes, diagnostics, views and notifications behind the API. Nothing here serves HTTP."""
