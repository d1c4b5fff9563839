# SPDX-License-Identifier: Apache-2.0
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {namespace: shop, name: web}
spec:
  rules:
    - from: [{source: {principals: [cluster.local/ns/shop/sa/orders]}}]
