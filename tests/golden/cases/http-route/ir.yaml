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
          - path:
              kind: segments
              value: /cart
            public: false
          missing_destination_status: 500
          name: web/0
