shop/web:
  has_multi_port_endpoints: true
  ports:
    '[1]':
      backend:
        use_http2: true
      is_additional: true
      listeners_without_sni:
      - public
      number: 9090
    '[2]':
      gateway_port: 5432
      is_additional: true
      is_public: true
      listeners_without_sni:
      - public
      number: 5432
      protocol: tcp
