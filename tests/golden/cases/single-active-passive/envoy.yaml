Cluster:
  gtm-exit|shop/db:
    connect_timeout: 12s
ClusterLoadAssignment:
  5432._.db.shop.forwarded.tcp.gtm.internal|local:
    endpoints: (removed)
  5432._.db.shop.tcp.gtm.internal|local:
    endpoints:
      '[0]':
        lb_endpoints:
          '[0]':
            endpoint:
              address:
                envoy_internal_address:
                  endpoint_id: 192.0.2.2:15443
                  server_listener_name: gtm-gate|shop/db|us|
              health_check_config: (removed)
              hostname: us.gateway.gtm.internal
            health_status: (removed)
            metadata:
              filter_metadata:
                envoy.transport_socket_match:
                  address: 192.0.2.2:15443
                  gw: us
                gtm:
                  reason: active
        load_balancing_weight: 100
        locality:
          region: us
          sub_zone: '@us'
          zone: (removed)
  gtm-metadata-pins:
    endpoints:
      '[0]':
        lb_endpoints:
          /dev/null/3f26eeb9bad669cc: address=192.0.2.2:15443 gw=us reason=active
          /dev/null/4282a840c572861c: (removed)
          /dev/null/6d189a0601e490ec: (removed)
  shop/db|egress:
    endpoints:
      '[0]':
        lb_endpoints:
          '[0]':
            endpoint:
              address:
                envoy_internal_address:
                  endpoint_id: 192.0.2.2:15443
                  server_listener_name: gtm-gate|shop/db|us|
              health_check_config: (removed)
              hostname: us.gateway.gtm.internal
            health_status: (removed)
            metadata:
              filter_metadata:
                envoy.transport_socket_match:
                  address: 192.0.2.2:15443
                  gw: us
        locality:
          region: us
          sub_zone: '@us'
          zone: (removed)
RouteConfiguration:
  gtm-gates:
    virtual_hosts:
      gtm-gates:
        routes:
          '[1]':
            direct_response:
              status: 410
          '[3]':
            direct_response:
              status: 200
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
