# SPDX-License-Identifier: Apache-2.0
"""Checks, repairs and recovers the etcd members that the chart runs.

Recovery steps that do not depend on Kubernetes belong in `gtm.takeover`.
"""
