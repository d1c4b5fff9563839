ClusterLoadAssignment:
  5432._.db.shop.forwarded.tcp.gtm.internal|local:
    endpoints: (removed)
  5432._.db.shop.tcp.gtm.internal|local:
    endpoints: (removed)
  gtm-metadata-pins:
    endpoints:
      '[0]':
        lb_endpoints:
          /dev/null/4282a840c572861c: (removed)
          /dev/null/6d189a0601e490ec: (removed)
  shop/db|egress:
    endpoints: (removed)
RouteConfiguration:
  gtm-gates:
    virtual_hosts:
      gtm-gates:
        routes:
          '[1]':
            direct_response:
              status: 410
  gtm-roles:
    virtual_hosts:
      (order):
      - passing
      - '*'
      '*.db.shop': (removed)
TypedExtensionConfig:
  gtm.tcp/ingress/5432._.db.shop.forwarded.tcp.gtm.internal/bc174426deb5/proxy:
    typed_config:
      access_log:
        '[2]': (removed)
      cluster: '-'
      max_early_data_bytes: (removed)
      upstream_connect_mode: (removed)
  gtm.tcp/ingress/5432._.db.shop.tcp.gtm.internal/c5ed66b0c017/proxy:
    typed_config:
      access_log:
        '[2]': (removed)
      cluster: '-'
      max_early_data_bytes: (removed)
      upstream_connect_mode: (removed)
