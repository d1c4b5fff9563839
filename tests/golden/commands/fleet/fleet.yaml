# Three clusters, with HTTP services, a database, a service of targets, and settings that cause findings.
apiVersion: gtm.internal/v1alpha1
kind: Cluster
metadata: {name: eu}
spec:
  locality: {region: eu}
  trustDomain: eu.cluster.gtm.internal
  state: active
---
apiVersion: gtm.internal/v1alpha1
kind: Cluster
metadata: {name: us}
spec:
  locality: {region: us}
  trustDomain: us.cluster.gtm.internal
  state: active
---
apiVersion: gtm.internal/v1alpha1
kind: Cluster
metadata: {name: ap}
spec:
  locality: {region: ap}
  trustDomain: ap.cluster.gtm.internal
  state: active
---
apiVersion: gtm.internal/v1alpha1
kind: Witness
metadata: {name: manager-1}
spec:
  site: hq
  region: sa
---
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
kind: ClientMap
metadata: {name: clients}
spec:
  localities:
  - {name: eu, locality: {region: eu}, cidrs: [198.51.100.0/24]}
  - {name: us, locality: {region: us}, cidrs: [203.0.113.0/24]}
  default: eu
---
apiVersion: gtm.internal/v1alpha1
kind: GlobalService
metadata: {namespace: shop, name: web}
spec:
  hosts: [web.example.com]
  ports: [{name: http, port: 80}]
---
apiVersion: gtm.internal/v1alpha1
kind: GlobalService
metadata: {namespace: shop, name: cart}
spec:
  hosts: [cart.example.org]
  ports: [{name: http, port: 80}]
---
apiVersion: gtm.internal/v1alpha1
kind: GlobalService
metadata: {namespace: shop, name: db}
spec:
  ports: [{name: sql, port: 5432, protocol: TCP, gatewayPort: 15432}]
  routing: {singleActive: manual}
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
apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {namespace: shop, name: web}
spec:
  host: web
  subsets: [{name: v1, labels: {version: v1}}, {name: v2, labels: {version: v2}}]
---
apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {namespace: shop, name: orphan}
spec:
  host: gone
---
apiVersion: gtm.internal/v1alpha1
kind: Rollout
metadata: {namespace: shop, name: web-v2}
spec:
  service: web
  subsets: {from: v1, to: v2}
  waves: [{clusters: [eu]}]
