shop/api.payments.example:
  hosts:
    domains:
    - api.payments.example
  key: shop/api.payments.example
  ports:
  - backend:
      external_endpoints:
        endpoints:
        - address: api.payments.example
          port: 443
      traffic_policy:
        policy:
          tls:
            mode: SIMPLE
    number: 80
    timeouts:
      hedge_after_s: 3600.0
