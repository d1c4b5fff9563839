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
            public: false
          name: web/0
          session:
            is_cookie: false
            name: x-site
  session_persistence:
    clusters:
    - ap
    - eu
    - us
    sessions:
    - is_cookie: false
      name: x-site
