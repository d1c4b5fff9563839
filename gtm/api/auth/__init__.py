# SPDX-License-Identifier: Apache-2.0
"""Authenticates and authorizes API requests: certificates, tokens and OIDC.

The roles themselves are defined in `gtm.api.roles`.
"""
