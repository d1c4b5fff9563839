# SPDX-License-Identifier: Apache-2.0
"""Loads, validates, compares and translates the resources that users write. Pure.

It stores nothing, and builds no Envoy configuration.
"""
