shop/web:
  callers:
    workload_trust:
      enforce: true
      trust_domains_by_alias:
      - - cluster.local
        - - ap.cluster.gtm.internal
          - eu.cluster.gtm.internal
          - us.cluster.gtm.internal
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
                match_type: exact
                match_value: spiffe://cluster.local/ns/default/sa/order-service
              - attribute: IDENTITY
                match_type: exact
                match_value: spiffe://us.cluster.gtm.internal/gtm/gateway/us
            name: shop/web
          strict_mtls: true
