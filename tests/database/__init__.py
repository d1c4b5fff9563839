# SPDX-License-Identifier: Apache-2.0
"""Fails over real PostgreSQL servers behind a lab, and judges by what pooled writers get."""
