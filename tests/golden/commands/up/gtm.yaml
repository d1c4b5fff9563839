# Two sites. One host is in no zone.
apiVersion: gtm.internal/v1alpha1
kind: DnsZone
metadata: {name: example}
spec:
  origin: example.com
  soa: {mname: ns1.example.com, rname: hostmaster.example.com}
  ns: [ns1.example.com]
  records: [{name: ns1, type: A, values: [192.0.2.53]}]
---
apiVersion: gtm.internal/v1alpha1
kind: GlobalService
metadata: {namespace: shop, name: site}
spec:
  hosts: [www.example.com]
  routing: {strategy: failover, order: [fra, nyc]}
  targets:
  - {cluster: fra, address: 192.0.2.21}
  - {cluster: fra, address: 192.0.2.22}
  - {cluster: nyc, address: 192.0.2.31}
  healthCheck: {protocol: HTTPS}
---
apiVersion: gtm.internal/v1alpha1
kind: GlobalService
metadata: {namespace: shop, name: api}
spec:
  hosts: [api.example.com]
  targets:
  - {cluster: fra, address: 192.0.2.23}
  - {cluster: nyc, address: 192.0.2.33}
  healthCheck: {protocol: TCP, port: 443}
---
apiVersion: gtm.internal/v1alpha1
kind: GlobalService
metadata: {namespace: shop, name: blog}
spec:
  hosts: [blog.example.org]
  targets: [{cluster: fra, cname: blog.cdn.example, check: false}]
