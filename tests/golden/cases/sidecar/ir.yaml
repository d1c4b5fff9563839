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
  ports:
    '[0]':
      security:
        requests:
          allow:
          - condition:
              attribute: IDENTITY
              kind: exact
              text: spiffe://cluster.local/ns/shop/sa/orders
            name: shop/web
