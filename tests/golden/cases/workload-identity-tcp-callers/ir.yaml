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
    identity_ports:
    - - - shop/db
        - 0
      - callers:
        - - /ns/shop/sa/orders
          - allow:
            - condition:
                All: []
              name: shop/db
        - - /ns/shop/sa/reports
          - allow:
            - condition:
                attribute: IDENTITY
                match_type: regex
                match_value: spiffe://us\.cluster\.gtm\.internal/[^,]*
              name: shop/db
  ports:
    '[0]':
      security:
        connections:
          allow:
          - condition:
              AnyOf:
              - attribute: IDENTITY
                match_type: regex
                match_value: spiffe://[^/,]+/ns/shop/sa/orders
              - attribute: IDENTITY
                match_type: exact
                match_value: spiffe://us.cluster.gtm.internal/ns/shop/sa/reports
            name: shop/db
          strict_mtls: true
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
  ports:
    '[0]':
      security:
        requests:
          strict_mtls: true
