shop/db:
  callers:
    workload_trust:
      aliases:
      - - cluster.local
        - - ap.cluster.gtm.internal
          - eu.cluster.gtm.internal
          - us.cluster.gtm.internal
      - - workloads.test
        - - ap.cluster.gtm.internal
          - eu.cluster.gtm.internal
          - us.cluster.gtm.internal
      enforce: true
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
            kind: regex
            text: spiffe://[^/,]+/ns/shop/sa/[^/,]+
          name: shop/db
shop/web:
  callers:
    workload_trust:
      aliases:
      - - cluster.local
        - - ap.cluster.gtm.internal
          - eu.cluster.gtm.internal
          - us.cluster.gtm.internal
      - - workloads.test
        - - ap.cluster.gtm.internal
          - eu.cluster.gtm.internal
          - us.cluster.gtm.internal
      enforce: true
