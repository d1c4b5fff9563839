# SPDX-License-Identifier: Apache-2.0
"""The xDS gRPC server: streams, the snapshot cache, CSDS and load reports.

The protocol's state machine is in `gtm.xds.protocol`.
"""
