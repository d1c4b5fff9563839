# Changes one service, and adds a service and two policies that have findings.
apiVersion: gtm.internal/v1alpha1
kind: GlobalService
metadata: {namespace: shop, name: web}
spec:
  hosts: [web.example.com]
  ports: [{name: http, port: 80}]
  routing: {strategy: weighted, weights: {eu: 3, us: 1, mars: 1}}
---
apiVersion: gtm.internal/v1alpha1
kind: GlobalService
metadata: {namespace: shop, name: new}
spec:
  hosts: [new.example.net]
  ports: [{name: http, port: 80}]
---
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {namespace: shop, name: lost}
spec:
  hosts: [nowhere]
  http: [{route: [{destination: {host: nowhere}}]}]
---
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {namespace: bank, name: deny}
spec:
  action: DENY
  rules: [{to: [{operation: {paths: [/admin]}}]}]
