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
          - grpc_only: true
            on_public_listener: false
          name: web/0
          session:
            cookie_or_header_name: x-site
            is_cookie: false
  session_persistence:
    clusters:
    - ap
    - eu
    - us
    sessions:
    - cookie_or_header_name: x-site
      is_cookie: false
