# SPDX-License-Identifier: Apache-2.0
apiVersion: v2
name: gtm-manager
description: Managers and DNS nodes of gtm, the multi-cluster global traffic manager
type: application
# `make reference` writes both versions.
version: 0.10.0-dev.0
appVersion: 0.10.0.dev0
kubeVersion: ">=1.24.0-0"
keywords: [dns, envoy, multi-cluster, failover, traffic]
