shop/web:
  callers:
    workload_trust:
      aliases:
      - - cluster.local
        - - ap.cluster.gtm.internal
          - eu.cluster.gtm.internal
          - us.cluster.gtm.internal
  ports:
    '[0]':
      security:
        requests:
          allow:
          - name: shop/web
            when:
              kind: exact
              of: IDENTITY
              text: spiffe://cluster.local/ns/shop/sa/orders
