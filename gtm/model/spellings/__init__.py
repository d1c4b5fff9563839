# SPDX-License-Identifier: Apache-2.0
"""Matches requests the way that servers read them, for policies, rate limits and error routes. Pure.

Gateways forward a request as the client spelled it, and servers read one spelling in different ways. The
invariant is that a request is admitted only if each of these readings is admitted. A condition that excludes
requests therefore matches in any reading, and a condition that admits them must match in every reading.
"""
