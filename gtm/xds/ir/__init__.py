# SPDX-License-Identifier: Apache-2.0
"""The intermediate representation (IR) between manifests and the Envoy configuration of gateways.

gtm.xds.service_policies translates all resources into one `Service` for each service, and the builders in
gtm.xds.resources read it. The types are immutable and hold no protobuf messages. Each case in `tests/golden`
shows its IR in `ir.yaml`.
"""
