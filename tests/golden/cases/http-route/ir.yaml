shop/web:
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
          matches:
          - on_public_listener: false
            path:
              kind: segments
              value: /cart
          missing_destination_status: 500
          name: web/0
