shop/web:
  ports:
    '[0]':
      backend:
        traffic_policy:
          policy:
            tls:
              caCertificates: /missing/ca.pem
              mode: SIMPLE
              sni: web.internal
