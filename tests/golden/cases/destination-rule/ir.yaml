shop/web:
  ports:
    '[0]':
      backend:
        traffic_policy:
          policy:
            connectionPool:
              http:
                idleTimeout: 4s
              tcp:
                maxConnections: 100
            loadBalancer:
              consistentHash:
                httpHeaderName: x-user
            outlierDetection:
              baseEjectionTime: 20s
              consecutive5xxErrors: 3
