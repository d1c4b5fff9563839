# SPDX-License-Identifier: Apache-2.0
"""The steps that translate a routing plan and resources into an assignment.

Changes for one particular Envoy belong in `gtm.xds.gateway`.
"""
