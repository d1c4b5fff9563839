shop/*.storage.example:
  has_multi_port_endpoints: true
  hosts:
    domains:
    - '*.storage.example'
  key: shop/*.storage.example
  ports:
  - backend:
      external_endpoints:
        endpoints:
        - address: '*.storage.example'
          port: 8080
    number: 80
    timeouts:
      hedge_after_s: 3600.0
  - backend:
      external_endpoints:
        endpoints:
        - address: '*.storage.example'
          port: 443
    is_additional: true
    listeners_without_sni:
    - public
    number: 443
    protocol: tls
    timeouts:
      hedge_after_s: 3600.0
  wildcard_target_ports:
  - - 0
    - 8080
  - - 443
    - 443
