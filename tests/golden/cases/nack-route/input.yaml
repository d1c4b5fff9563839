# Envoy rejects a service's new route. The old route stays, and the new access policy applies to it.
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {namespace: shop, name: web}
spec:
  hosts: [web.example.com]
  http:
  - match: [{uri: {regex: /rejected-path.*}}]
    route: [{destination: {host: web}}]
  - route: [{destination: {host: web}}]
---
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {namespace: shop, name: admin}
spec:
  action: DENY
  rules: [{to: [{operation: {methods: [DELETE]}}]}]
---
kind: LocalGateway
nack: {type: RouteConfiguration, containing: rejected-path, message: regex is too large}
