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
          - condition:
              AnyOf:
              - attribute: IDENTITY
                kind: exact
                text: spiffe://cluster.local/ns/default/sa/order-service
              - attribute: IDENTITY
                kind: exact
                text: spiffe://us.cluster.gtm.internal/gtm/gateway/us
            name: shop/web
          strict_mtls: true
