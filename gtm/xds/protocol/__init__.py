# SPDX-License-Identifier: Apache-2.0
"""The xDS protocol state machine: subscriptions, ACKs and response order.

The gRPC streams are in `gtm.xds.server`.
"""
