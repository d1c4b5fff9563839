shop/db:
  callers:
    client_localities:
    - us
    - eu
  hosts:
    domains:
    - db.shop.global
    - db.shop.svc.clusterset.local
    - db.example.com
    public:
    - db.example.com
  key: shop/db
  ports:
  - gateway_port: 5432
    is_public: true
    number: 5432
    protocol: tcp
    security:
      connections:
        deny:
        - condition:
            attribute: PEER_ADDRESS
            match_type: exact
            match_value: 192.168.0.0/16
          name: shop/db
shop/old:
  callers:
    client_localities:
    - us
    - eu
  destinations:
    connection_security:
    - - - shop/db
        - 0
      - deny:
        - condition:
            attribute: PEER_ADDRESS
            match_type: exact
            match_value: 192.168.0.0/16
          name: shop/db
  hosts:
    domains:
    - old.shop.global
    - old.shop.svc.clusterset.local
    - old.example.com
    public:
    - old.example.com
  key: shop/old
  ports:
  - gateway_port: 5433
    is_public: true
    number: 5433
    protocol: tcp
    tcp_routes:
    - destinations:
      - service: shop/db
        weight: 50
      - service: shop/old
        weight: 50
      mesh_route:
        canaries:
        - shop/db
        - shop/old
        resource:
          kind: VirtualService
          name: old
          namespace: shop
