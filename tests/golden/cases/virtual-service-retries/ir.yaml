shop/web:
  longest_route_timeout_s: 3.0
  ports:
    '[0]':
      http_routes:
      - hosts:
        - web.example.com
        - web.shop.global
        - web.shop.svc.clusterset.local
        rules:
        - destinations:
          - service: shop/web
          mesh_route:
            resource:
              kind: VirtualService
              name: web
              namespace: shop
          name: web/0
          retry:
            conditions:
            - 5xx
            max_retries: 2
            per_try_timeout_s: 1.0
          timeout_s: 3.0
