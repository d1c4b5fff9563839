# SPDX-License-Identifier: Apache-2.0
"""Tests of gtm.control.notify."""
