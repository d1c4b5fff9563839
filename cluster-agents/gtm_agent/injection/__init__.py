# SPDX-License-Identifier: Apache-2.0
"""Sidecar injection: the admission webhook, the init container's program, and the search for missed pods."""
