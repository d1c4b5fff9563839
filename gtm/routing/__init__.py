# SPDX-License-Identifier: Apache-2.0
"""Computes the routing plan, which is each cluster's share of each service's traffic, and rollouts. Pure.

It knows neither DNS messages nor Envoy's resources.
"""
