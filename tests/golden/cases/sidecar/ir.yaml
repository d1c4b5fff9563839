shop/web:
  callers:
    workload_trust:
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
          allow:
          - condition:
              attribute: IDENTITY
              match_type: exact
              match_value: spiffe://cluster.local/ns/shop/sa/orders
            name: shop/web
