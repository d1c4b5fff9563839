shop/web:
  ports:
    '[0]':
      http_routes:
      - hosts:
        - web.example.com
        rules:
        - destinations:
          - service: shop/web
          matches:
          - path:
              kind: regex
              value: /rejected-path.*
          mesh_route:
            resource:
              kind: VirtualService
              name: web
              namespace: shop
          name: web/0
        - destinations:
          - service: shop/web
          mesh_route:
            resource:
              kind: VirtualService
              name: web
              namespace: shop
          name: web/1
      security:
        requests:
          deny:
          - condition:
              attribute: HEADER
              header_or_claim_path:
              - :method
              match_type: regex
              match_value: (?i:DELETE)
            name: shop/admin
