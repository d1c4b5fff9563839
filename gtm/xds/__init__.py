# SPDX-License-Identifier: Apache-2.0
"""Generates the Envoy configuration of gateways and sidecars, injects sidecars, and serves xDS.

It serves a plan and never decides one.
"""
