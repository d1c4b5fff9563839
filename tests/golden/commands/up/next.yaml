# Removes a site from a service, and adds a service that has only one site.
apiVersion: gtm.internal/v1alpha1
kind: GlobalService
metadata: {namespace: shop, name: site}
spec:
  hosts: [www.example.com]
  routing: {strategy: failover, order: [fra, nyc]}
  targets:
  - {cluster: fra, address: 192.0.2.21}
  - {cluster: fra, address: 192.0.2.22}
  healthCheck: {protocol: HTTPS}
---
apiVersion: gtm.internal/v1alpha1
kind: GlobalService
metadata: {namespace: shop, name: docs}
spec:
  hosts: [docs.example.org]
  targets: [{cluster: fra, cname: docs.cdn.example, check: false}]
