# SPDX-License-Identifier: Apache-2.0
"""Finds the access that a safe default closes, although a resource's author may rely on it. Pure.

The gateways' own rules are not here. This package only reports their effect and the fix.
"""
