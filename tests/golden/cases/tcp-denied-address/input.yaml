# The public service db denies a private network. The public service old sends it half of its connections.
apiVersion: gtm.internal/v1alpha1
kind: GlobalService
metadata: {namespace: shop, name: db}
spec:
  hosts: [db.example.com]
  ports: [{name: sql, port: 5432, protocol: TCP}]
---
apiVersion: gtm.internal/v1alpha1
kind: GlobalService
metadata: {namespace: shop, name: old}
spec:
  hosts: [old.example.com]
  ports: [{name: sql, port: 5433, protocol: TCP}]
---
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {namespace: shop, name: old}
spec:
  hosts: [old]
  tcp:
  - route:
    - {destination: {host: db}, weight: 50}
    - {destination: {host: old}, weight: 50}
---
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {namespace: shop, name: db}
spec:
  selector: {matchLabels: {app: db}}
  action: DENY
  rules: [{from: [{source: {ipBlocks: [192.168.0.0/16]}}]}]
---
kind: Records
records:
  clusters/eu/services/shop/db:
    localities:
    - {locality: {region: eu, zone: a}, total: 1, healthy: 1}
    served: {ingress: [eu-gw], public: [eu-gw]}
  clusters/us/services/shop/old:
    localities:
    - {locality: {region: us, zone: a}, total: 1, healthy: 1}
    served: {ingress: [us-gw], public: [us-gw]}
