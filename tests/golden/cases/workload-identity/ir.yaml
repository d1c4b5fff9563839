shop/web:
  callers:
    workload_trust:
      aliases:
      - - cluster.local
        - - ap.cluster.gtm.internal
          - eu.cluster.gtm.internal
          - us.cluster.gtm.internal
      enforce: true
  ports:
    '[0]':
      backend:
        traffic_policy:
          policy:
            tls:
              mode: ISTIO_MUTUAL
      security:
        requests:
          allow:
          - name: shop/web
            when:
              AnyOf:
              - kind: exact
                of: IDENTITY
                text: spiffe://cluster.local/ns/default/sa/order-service
              - kind: exact
                of: IDENTITY
                text: spiffe://us.cluster.gtm.internal/gtm/gateway/us
          strict: true
