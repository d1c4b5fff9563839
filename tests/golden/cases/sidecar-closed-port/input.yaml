# A policy denies every caller, so no filter chain of the TCP port connects to the application.
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {namespace: shop, name: closed}
spec:
  action: DENY
  rules: [{}]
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
