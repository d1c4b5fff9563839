# SPDX-License-Identifier: Apache-2.0
apiVersion: gtm.internal/v1alpha1
kind: GlobalService
metadata: {namespace: shop, name: front}
spec:
  hosts: [front.shop.gtm.test]
  ports: [{name: http, port: 80}]
  dns: {ttl: {min: 5s, max: 10s}}
  routing: {strategy: failover, order: [eu, us]}
---
apiVersion: gtm.internal/v1alpha1
kind: GlobalService
metadata: {namespace: shop, name: api}
spec:
  ports: [{name: http, port: 80}]
  routing: {strategy: failover, order: [eu, us]}
---
apiVersion: gtm.internal/v1alpha1
kind: GlobalService
metadata: {namespace: shop, name: db}
spec:
  ports: [{name: postgres, port: 5432, protocol: TCP}]
  routing: {singleActive: manual}
---
apiVersion: gtm.internal/v1alpha1
kind: RecoveryPlan
metadata: {namespace: shop, name: shop}
spec:
  clusters: [eu, us]
  objectives: {dataLoss: 30s, outage: 5m}
  checkInterval: 60s
  steps:
    - run: {hook: scale-up}
    - switchover: {service: db, check: db-check, demote: db-demote, promote: db-promote}
    - move: {services: [api, front]}
