# SPDX-License-Identifier: Apache-2.0
"""The CAs and identities of an installed fleet, and the rotation of their roots (ADR 0042).

The signing code is in `gtm.identity.ca`.
"""
