# SPDX-License-Identifier: Apache-2.0
"""Gates: the hops inside Envoy that cut a single-active service's connections (ADR 0046). Pure.

The active cluster is chosen in `gtm.routing.single_active`.
"""
