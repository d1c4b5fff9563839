# SPDX-License-Identifier: Apache-2.0
"""Checks, repairs and recovers the etcd members that the chart runs."""
