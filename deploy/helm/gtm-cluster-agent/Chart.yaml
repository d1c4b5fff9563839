# SPDX-License-Identifier: Apache-2.0
apiVersion: v2
name: gtm-cluster-agent
description: Cluster agent and Envoy gateways of gtm, the multi-cluster global traffic manager
type: application
# `make reference` writes both versions.
version: 0.10.0-dev.0
appVersion: 0.10.0.dev0
kubeVersion: ">=1.24.0-0"
keywords: [envoy, gateway, multi-cluster, failover, traffic]
