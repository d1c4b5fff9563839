shop/web:
  ports:
    '[0]':
      backend:
        traffic_policy:
          policy: {}
