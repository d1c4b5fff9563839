# SPDX-License-Identifier: Apache-2.0
"""The intermediate representation (IR): an immutable `Service` for each service, without protobuf.

It is built in `gtm.xds.service_policies`, and turned into Envoy's resources in `gtm.xds.resources`.
"""
