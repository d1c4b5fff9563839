# SPDX-License-Identifier: Apache-2.0
"""Injects faults into the lab: crashes, partitions, clock skew and overload.

The scenarios that use these faults are in `gtm.drill` and `gtm.lab.demo`.
"""
