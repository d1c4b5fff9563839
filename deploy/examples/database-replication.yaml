# SPDX-License-Identifier: Apache-2.0
# Gives each site's database server its own name, for replication through the gateways. See docs/recovery/databases.md.
# Apply this file with `gtm apply` before you export the Services db-eu and db-us.
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {namespace: shop, name: db-replication}
spec:
  # These names bypass the single-writer fence. ALLOW policies add up, so no other one may apply to them.
  selector: {matchLabels: {app: db-replication}}
  rules: [{from: [{source: {principals: [cluster.local/ns/shop/sa/db]}}]}]
---
apiVersion: gtm.internal/v1alpha1
kind: GlobalService
metadata: {namespace: shop, name: db-eu, labels: {app: db-replication}}
spec:
  boundTo: eu
  # Each TCP service needs its own gateway port. Pods still dial 5432.
  ports: [{name: postgres, port: 5432, protocol: TCP, gatewayPort: 5433}]
---
apiVersion: gtm.internal/v1alpha1
kind: GlobalService
metadata: {namespace: shop, name: db-us, labels: {app: db-replication}}
spec:
  boundTo: us
  ports: [{name: postgres, port: 5432, protocol: TCP, gatewayPort: 5434}]
