shop/web:
  longest_route_timeout_s: 3.0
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
      http_routes:
      - hosts:
        - web.example.com
        - web.shop.global
        - web.shop.svc.clusterset.local
        rules:
        - destinations:
          - service: shop/web
            subset: v2
          matches:
          - headers:
            - name: x-test
              value_match:
                kind: exact
                value: 'yes'
          mesh_route:
            resource:
              kind: VirtualService
              name: web
              namespace: shop
          name: web/testers
        - destinations:
          - service: shop/web
            subset: v1
          mesh_route:
            resource:
              kind: VirtualService
              name: web
              namespace: shop
          name: web/everyone
          timeout_s: 3.0
