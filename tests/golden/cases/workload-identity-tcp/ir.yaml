shop/db:
  callers:
    workload_trust:
      enforce: true
      trust_domains_by_alias:
      - - cluster.local
        - - ap.cluster.gtm.internal
          - eu.cluster.gtm.internal
          - us.cluster.gtm.internal
      - - workloads.test
        - - ap.cluster.gtm.internal
          - eu.cluster.gtm.internal
          - us.cluster.gtm.internal
  destinations:
    closed_ports:
    - - shop/db
      - 0
  hosts:
    domains:
    - db.shop.global
    - db.shop.svc.clusterset.local
  key: shop/db
  ports:
  - gateway_port: 5432
    number: 5432
    protocol: tcp
    security:
      connections:
        allow:
        - condition:
            attribute: IDENTITY
            match_type: regex
            match_value: spiffe://[^/,]+/ns/shop/sa/[^/,]+
          name: shop/db
shop/web:
  callers:
    workload_trust:
      enforce: true
      trust_domains_by_alias:
      - - cluster.local
        - - ap.cluster.gtm.internal
          - eu.cluster.gtm.internal
          - us.cluster.gtm.internal
      - - workloads.test
        - - ap.cluster.gtm.internal
          - eu.cluster.gtm.internal
          - us.cluster.gtm.internal
