shop/cart:
  hosts:
    domains:
    - cart.shop.global
    - cart.shop.svc.clusterset.local
  key: shop/cart
  ports:
  - number: 80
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
          - service: shop/cart
          matches:
          - path:
              kind: prefix
              value: /cart
          name: web/0
        - destinations:
          - service: shop/web
          mirrors:
          - service: shop/cart
          name: web/1
