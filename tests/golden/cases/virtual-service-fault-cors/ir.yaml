shop/web:
  ports:
    '[0]':
      http_routes:
      - hosts:
        - web.example.com
        - web.shop.global
        - web.shop.svc.clusterset.local
        rules:
        - cors:
            methods:
            - GET
            origins:
            - kind: exact
              value: https://example.com
          destinations:
          - service: shop/web
          fault:
            abort_per_million: 50000
            abort_status: 503
          mesh_route:
            resource:
              kind: VirtualService
              name: web
              namespace: shop
          name: web/0
