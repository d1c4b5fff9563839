# SPDX-License-Identifier: Apache-2.0
"""Installs, changes and removes a fleet on Kubernetes clusters, with the `helm` and `kubectl` programs.

The steps of a takeover that do not depend on Kubernetes are in `gtm.takeover`.
"""
