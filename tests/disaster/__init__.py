# SPDX-License-Identifier: Apache-2.0
"""Loses and returns whole sites of a lab, and judges the recovery by what clients get."""
