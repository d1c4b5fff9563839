shop/web:
  ports:
    '[0]':
      backend:
        traffic_policy:
          policy: {}
          subsets:
          - labels:
            - - version
              - v2
            name: v2
            policy: {}
      http_routes:
      - hosts:
        - web.example.com
        - web.shop.global
        - web.shop.svc.clusterset.local
        rules:
        - destinations:
          - service: shop/web
            weight: 90
          - service: shop/web
            subset: v2
            weight: 10
          mesh_route:
            canaries:
            - shop/web
            resource:
              kind: VirtualService
              name: web
              namespace: shop
          name: web/0
