# An injected dual-stack pod serves and calls an HTTP service, and a policy closes its unlisted ports.
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {namespace: shop, name: web}
spec:
  selector: {matchLabels: {app: web}}
  rules: [{from: [{source: {serviceAccounts: [shop/orders]}}]}]
---
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {namespace: shop, name: allow-nothing}
spec: {}
---
kind: LocalGateway
extends: workload-identity
show: [Pod]
pod:
  account: web
  node: {intercept: "ipv4,ipv6", labels: app=web, named_ports: http=8080, can_close_ports: "true", probe_ports: "8081"}
  services:
    web: {clusterIPs: [10.96.0.1, "fd00::1"], ports: {80: http}}
