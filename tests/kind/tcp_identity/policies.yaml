# SPDX-License-Identifier: Apache-2.0
apiVersion: gtm.internal/v1alpha1
kind: GlobalService
metadata: {namespace: payments, name: db}
spec:
  ports: [{name: tcp, port: 6379, protocol: TCP}]
  routing: {singleActive: manual}
---
apiVersion: security.istio.io/v1
kind: PeerAuthentication
metadata: {namespace: payments, name: default}
spec:
  mtls: {mode: STRICT}
---
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {namespace: payments, name: db}
spec:
  rules:
    - from: [{source: {principals: [cluster.local/ns/payments/sa/orders]}}]
