shop/web:
  callers:
    client_localities:
    - us
    - eu
  hosts:
    domains:
    - web.shop.global
    - web.shop.svc.clusterset.local
    - web.example.com
    public:
    - web.example.com
  key: shop/web
  ports:
  - is_public: true
    number: 80
