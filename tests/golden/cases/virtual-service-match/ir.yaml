shop/web:
  ports:
    '[0]':
      http_routes:
      - hosts:
        - web.example.com
        - web.shop.global
        - web.shop.svc.clusterset.local
        rules:
        - matches:
          - path:
              kind: prefix
              value: /old
          mesh_route:
            resource:
              kind: VirtualService
              name: web
              namespace: shop
          name: web/0
          redirect:
            path: /new
            status_code: 301
        - destinations:
          - service: shop/web
          matches:
          - headers:
            - name: x-beta
              value_match:
                kind: exact
                value: '1'
            path:
              kind: prefix
              value: /api
          mesh_route:
            resource:
              kind: VirtualService
              name: web
              namespace: shop
          name: web/1
          request_headers:
            set:
            - - x-tier
              - beta
          rewrite:
            prefix: /v2
        - destinations:
          - service: shop/web
          mesh_route:
            resource:
              kind: VirtualService
              name: web
              namespace: shop
          name: web/2
