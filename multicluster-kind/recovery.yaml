# SPDX-License-Identifier: Apache-2.0
# A second copy of the demo application, which runs in eu. Its standby in us has no pods until a recovery.
apiVersion: gtm.internal/v1alpha1
kind: GlobalService
metadata: {namespace: demo-billing, name: web}
spec:
  hosts: [billing.shop.gtm.test]
  ports: [{name: http, port: 80}]
  dns: {ttl: {min: 5s, max: 10s}}
  routing: {strategy: failover, order: [eu, us]}
---
apiVersion: gtm.internal/v1alpha1
kind: RecoveryPlan
metadata: {namespace: demo-billing, name: billing}
spec:
  clusters: [eu, us]
  objectives: {outage: 1m}
  steps:
    - run: {hook: scale-up}
    - move: {services: [web]}
