# SPDX-License-Identifier: Apache-2.0
# Two rollouts of the GlobalService shop/web. Applying them moves no traffic; `gtm rollout start` does.
# docs/routing/rollouts.md explains them.
apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata:
  namespace: shop
  name: web
  labels: {gtm.internal/export: "true"}
spec:
  host: web
  subsets:
    - {name: v1, labels: {version: v1}}
    - {name: v2, labels: {version: v2}}
---
# From one subset to another: first in eu, and after an approval in all other clusters.
apiVersion: gtm.internal/v1alpha1
kind: Rollout
metadata: {namespace: shop, name: web-v2}
spec:
  service: web
  subsets: {from: v1, to: v2}
  waves:
    - {clusters: [eu], approval: true}
  steps:
    - {weight: 5, bake: 5m}
    - {weight: 25, bake: 5m}
    - {weight: 100, bake: 10m}
  checks:
    minRequests: 200
    maxSuccessRateDrop: 1%
    latencyPercentile: 95
    maxLatencyRatio: 2
---
# From one set of clusters to another, in DNS and the gateways.
apiVersion: gtm.internal/v1alpha1
kind: Rollout
metadata: {namespace: shop, name: web-to-us}
spec:
  service: web
  clusters: {from: [eu], to: [us]}
  steps:
    - {weight: 10, bake: 30m}
    - {weight: 50, bake: 1h, approval: true}
    - {weight: 100, bake: 1h}
