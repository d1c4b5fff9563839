# SPDX-License-Identifier: Apache-2.0
"""Shared process code."""
