shop/web:
  ports:
    '[0]':
      backend:
        traffic_policy:
          policy: {}
          subsets:
          - labels:
            - - version
              - v1
            name: v1
            policy: {}
          - labels:
            - - version
              - v2
            name: v2
            policy: {}
