# SPDX-License-Identifier: Apache-2.0
"""Finds the resource that caused a NACK, and reverts it to the last accepted version.

ACKs and NACKs are received in `gtm.xds.protocol`.
"""
