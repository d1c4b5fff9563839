# A healthy fleet. A gateway in us rejects its configuration.
witnesses/manager-1/heartbeat: {roles: [manager], round: 5, connected_round: 5}
witnesses/eu/heartbeat: {round: 5, connected_round: 5}
clusters/eu/profile:
  gateways: [{name: eu-gw, addresses: [192.0.2.1], ports: {ingress: 15443, public: 443}}]
clusters/eu/gateways/eu-gw:
  connected: true
  applied_digest: d1
  wanted_digest: d1
  since_s: 1799999000
clusters/eu/services/shop/web:
  localities:
  - {locality: {region: eu, zone: a}, total: 4, healthy: 4}
  - {locality: {region: eu, zone: a}, subset: v1, total: 2, healthy: 2}
  - {locality: {region: eu, zone: a}, subset: v2, total: 2, healthy: 2}
  served: {ingress: [eu-gw], public: [eu-gw]}
clusters/eu/services/shop/db:
  localities:
  - {locality: {region: eu, zone: a}, total: 4, healthy: 4}
  served: {ingress: [eu-gw], public: [eu-gw]}
clusters/eu/load/0:
  loads: [{service: shop/web, source: 'cluster:eu', requests_per_second: 50}]
witnesses/eu/targets/shop/site:
  targets:
    192.0.2.21: {192.0.2.21: {healthy: false, reason: status 503}}
    192.0.2.22: {192.0.2.22: {healthy: true}}
    192.0.2.31: {192.0.2.31: {healthy: true}}
witnesses/us/heartbeat: {round: 5, connected_round: 5}
clusters/us/profile:
  gateways: [{name: us-gw, addresses: [192.0.2.2], ports: {ingress: 15443, public: 443}}]
clusters/us/gateways/us-gw:
  connected: true
  applied_digest: d1
  wanted_digest: d1
  since_s: 1799999000
  nacks: [{type_url: type.googleapis.com/envoy.config.cluster.v3.Cluster, message: no such filter, since_s: 1799999000}]
clusters/us/services/shop/web:
  localities:
  - {locality: {region: us, zone: a}, total: 4, healthy: 4}
  - {locality: {region: us, zone: a}, subset: v1, total: 2, healthy: 2}
  - {locality: {region: us, zone: a}, subset: v2, total: 2, healthy: 2}
  served: {ingress: [us-gw], public: [us-gw]}
clusters/us/services/shop/db:
  localities:
  - {locality: {region: us, zone: a}, total: 4, healthy: 4}
  served: {ingress: [us-gw], public: [us-gw]}
clusters/us/load/0:
  loads: [{service: shop/web, source: 'cluster:us', requests_per_second: 100}]
witnesses/us/targets/shop/site:
  targets:
    192.0.2.21: {192.0.2.21: {healthy: false, reason: status 503}}
    192.0.2.22: {192.0.2.22: {healthy: true}}
    192.0.2.31: {192.0.2.31: {healthy: true}}
witnesses/ap/heartbeat: {round: 5, connected_round: 5}
clusters/ap/profile:
  gateways: [{name: ap-gw, addresses: [192.0.2.3], ports: {ingress: 15443, public: 443}}]
clusters/ap/gateways/ap-gw:
  connected: true
  applied_digest: d1
  wanted_digest: d1
  since_s: 1799999000
clusters/ap/services/shop/web:
  localities:
  - {locality: {region: ap, zone: a}, total: 4, healthy: 4}
  - {locality: {region: ap, zone: a}, subset: v1, total: 2, healthy: 2}
  - {locality: {region: ap, zone: a}, subset: v2, total: 2, healthy: 2}
  served: {ingress: [ap-gw], public: [ap-gw]}
clusters/ap/services/shop/cart:
  localities:
  - {locality: {region: ap, zone: a}, total: 4, healthy: 4}
  served: {ingress: [ap-gw], public: [ap-gw]}
clusters/ap/load/0:
  loads: [{service: shop/web, source: 'cluster:ap', requests_per_second: 150}]
witnesses/ap/targets/shop/site:
  targets:
    192.0.2.21: {192.0.2.21: {healthy: false, reason: status 503}}
    192.0.2.22: {192.0.2.22: {healthy: true}}
    192.0.2.31: {192.0.2.31: {healthy: true}}
active/shop/db: {cluster: eu, change_id: first}
