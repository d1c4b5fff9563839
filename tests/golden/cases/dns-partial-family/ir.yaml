shop/web:
  hosts:
    domains:
    - web.shop.global
    - web.shop.svc.clusterset.local
    - web.example.com
    - '*.apps.example.com'
    public:
    - web.example.com
    - '*.apps.example.com'
