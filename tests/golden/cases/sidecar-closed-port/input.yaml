# A policy closes the sidecar's TCP port, so no filter chain connects to the application.
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {namespace: shop, name: closed}
spec:
  action: DENY
  rules: [{to: [{operation: {ports: ["9090"]}}]}]
---
apiVersion: security.istio.io/v1
kind: PeerAuthentication
metadata: {namespace: shop, name: default}
spec: {mtls: {mode: STRICT}}
---
kind: LocalGateway
extends: sidecar
rewrites_sidecars: true
show: [Sidecar shop/web]
