Cluster:
  5432._.db.shop.forwarded.tcp.gtm.internal|local:
    alt_stat_name: (removed)
    cluster_type:
      name: envoy.clusters.aggregate
      typed_config:
        '@type': type.googleapis.com/envoy.extensions.clusters.aggregate.v3.ClusterConfig
        clusters:
        - gtm-sessions|shop/db|@local|a495bd94
    common_lb_config:
      healthy_panic_threshold:
        value: (removed)
      locality_weighted_lb_config: (removed)
      update_merge_window: (removed)
    connect_timeout: (removed)
    eds_cluster_config: (removed)
    ignore_health_on_host_removal: (removed)
    lb_policy: CLUSTER_PROVIDED
    metadata: (removed)
    outlier_detection: (removed)
    per_connection_buffer_limit_bytes: (removed)
    transport_socket: (removed)
    transport_socket_matches: (removed)
    type: (removed)
  5432._.db.shop.tcp.gtm.internal|local:
    alt_stat_name: (removed)
    cluster_type:
      name: envoy.clusters.aggregate
      typed_config:
        '@type': type.googleapis.com/envoy.extensions.clusters.aggregate.v3.ClusterConfig
        clusters:
        - gtm-sessions|shop/db|@local|a495bd94
    common_lb_config:
      healthy_panic_threshold:
        value: (removed)
      locality_weighted_lb_config: (removed)
      update_merge_window: (removed)
    connect_timeout: (removed)
    eds_cluster_config: (removed)
    ignore_health_on_host_removal: (removed)
    lb_policy: CLUSTER_PROVIDED
    metadata: (removed)
    outlier_detection: (removed)
    per_connection_buffer_limit_bytes: (removed)
    transport_socket: (removed)
    transport_socket_matches: (removed)
    type: (removed)
  gtm-check|0a000301-5432|db|shop:
    circuit_breakers:
      thresholds:
      - max_connections: 100000
        max_pending_requests: 100000
        max_requests: 100000
        max_retries: 100000
    common_lb_config:
      healthy_panic_threshold: {}
      update_merge_window: 0s
    connect_timeout: 2s
    health_checks:
    - healthy_threshold: 2
      http_health_check:
        expected_statuses:
        - end: '400'
          start: '200'
        host: db
        path: /primary
        response_buffer_size: '65536'
        retriable_statuses:
        - end: '600'
          start: '100'
      interval: 5s
      no_traffic_interval: 5s
      reuse_connection: false
      timeout: 2s
      unhealthy_threshold: 3
    load_assignment:
      cluster_name: gtm-check|0a000301-5432|db|shop
      endpoints:
      - lb_endpoints:
        - endpoint:
            address:
              pipe:
                path: '@gtm-gates-0681b7a202526a3b-roles'
            health_check_config:
              address:
                socket_address:
                  address: 10.0.3.1
                  port_value: 8008
    name: gtm-check|0a000301-5432|db|shop
  gtm-check|0a000302-5432|db|shop:
    circuit_breakers:
      thresholds:
      - max_connections: 100000
        max_pending_requests: 100000
        max_requests: 100000
        max_retries: 100000
    common_lb_config:
      healthy_panic_threshold: {}
      update_merge_window: 0s
    connect_timeout: 2s
    health_checks:
    - healthy_threshold: 2
      http_health_check:
        expected_statuses:
        - end: '400'
          start: '200'
        host: db
        path: /primary
        response_buffer_size: '65536'
        retriable_statuses:
        - end: '600'
          start: '100'
      interval: 5s
      no_traffic_interval: 5s
      reuse_connection: false
      timeout: 2s
      unhealthy_threshold: 3
    load_assignment:
      cluster_name: gtm-check|0a000302-5432|db|shop
      endpoints:
      - lb_endpoints:
        - endpoint:
            address:
              pipe:
                path: '@gtm-gates-0681b7a202526a3b-roles'
            health_check_config:
              address:
                socket_address:
                  address: 10.0.3.2
                  port_value: 8008
    name: gtm-check|0a000302-5432|db|shop
  gtm-demotion|shop/db: (removed)
  gtm-exit|shop/db: (removed)
  gtm-gate|shop/db|@local|: (removed)
  gtm-gate|shop/db|@local|direct: (removed)
  gtm-gate|shop/db|eu|: (removed)
  gtm-gate|shop/db|us|: (removed)
  gtm-sessions|shop/db|@local|a495bd94:
    alt_stat_name: shop/db@002761276820|local
    circuit_breakers:
      thresholds:
      - max_connections: 100000
        max_pending_requests: 100000
        max_requests: 100000
        max_retries: 100000
    close_connections_on_host_health_failure: true
    common_lb_config:
      healthy_panic_threshold: {}
      update_merge_window: 0s
    connect_timeout: 1s
    eds_cluster_config:
      eds_config:
        ads: {}
        resource_api_version: V3
    health_checks:
    - healthy_threshold: 1
      http_health_check:
        path: /
        retriable_statuses:
        - end: '410'
          start: '100'
        - end: '600'
          start: '411'
      interval: 0.500s
      no_traffic_interval: 0.500s
      timeout: 1s
      unhealthy_threshold: 4294967295
    name: gtm-sessions|shop/db|@local|a495bd94
    per_connection_buffer_limit_bytes: 65536
    transport_socket:
      name: envoy.transport_sockets.raw_buffer
      typed_config:
        '@type': type.googleapis.com/envoy.extensions.transport_sockets.raw_buffer.v3.RawBuffer
    type: EDS
    upstream_connection_options:
      tcp_keepalive:
        keepalive_interval: 10
        keepalive_probes: 6
        keepalive_time: 30
  gtm-sessions|shop/db|eu|09ab8dc0:
    alt_stat_name: shop/db@00162237888|egress
    circuit_breakers:
      thresholds:
      - max_connections: 100000
        max_pending_requests: 100000
        max_requests: 100000
        max_retries: 100000
    close_connections_on_host_health_failure: true
    common_lb_config:
      healthy_panic_threshold: {}
      update_merge_window: 0s
    connect_timeout: 12s
    eds_cluster_config:
      eds_config:
        ads: {}
        resource_api_version: V3
    health_checks:
    - healthy_threshold: 1
      http_health_check:
        expected_statuses:
        - end: '600'
          start: '200'
        host: db.shop
        path: /
      interval: 0.500s
      no_traffic_interval: 0.500s
      timeout: 2s
      transport_socket_match_criteria:
        check: true
      unhealthy_threshold: 3
    name: gtm-sessions|shop/db|eu|09ab8dc0
    per_connection_buffer_limit_bytes: 65536
    transport_socket:
      name: envoy.transport_sockets.tls
      typed_config:
        '@type': type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext
        common_tls_context:
          tls_certificate_sds_secret_configs:
          - name: gateway:certificate
            sds_config:
              ads: {}
              resource_api_version: V3
          tls_params:
            tls_maximum_protocol_version: TLSv1_3
            tls_minimum_protocol_version: TLSv1_3
          validation_context_sds_secret_config:
            name: trust:eu
            sds_config:
              ads: {}
              resource_api_version: V3
        max_session_keys: 0
        sni: 5432._.db.shop.tcp.gtm.internal
    transport_socket_matches:
    - match:
        check: true
      name: gw-roles
      transport_socket:
        name: envoy.transport_sockets.tls
        typed_config:
          '@type': type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext
          common_tls_context:
            tls_certificate_sds_secret_configs:
            - name: gateway:certificate
              sds_config:
                ads: {}
                resource_api_version: V3
            tls_params:
              tls_maximum_protocol_version: TLSv1_3
              tls_minimum_protocol_version: TLSv1_3
            validation_context_sds_secret_config:
              name: trust:eu
              sds_config:
                ads: {}
                resource_api_version: V3
          max_session_keys: 0
          sni: 0._.roles.gtm.tcp.gtm.internal
    type: EDS
    upstream_connection_options:
      tcp_keepalive:
        keepalive_interval: 10
        keepalive_probes: 6
        keepalive_time: 30
  gtm-sessions|shop/db|us|2e37be60:
    alt_stat_name: shop/db@00775405152|egress
    circuit_breakers:
      thresholds:
      - max_connections: 100000
        max_pending_requests: 100000
        max_requests: 100000
        max_retries: 100000
    close_connections_on_host_health_failure: true
    common_lb_config:
      healthy_panic_threshold: {}
      update_merge_window: 0s
    connect_timeout: 12s
    eds_cluster_config:
      eds_config:
        ads: {}
        resource_api_version: V3
    health_checks:
    - healthy_threshold: 1
      http_health_check:
        expected_statuses:
        - end: '600'
          start: '200'
        host: db.shop
        path: /
      interval: 0.500s
      no_traffic_interval: 0.500s
      timeout: 2s
      transport_socket_match_criteria:
        check: true
      unhealthy_threshold: 3
    name: gtm-sessions|shop/db|us|2e37be60
    per_connection_buffer_limit_bytes: 65536
    transport_socket:
      name: envoy.transport_sockets.tls
      typed_config:
        '@type': type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext
        common_tls_context:
          tls_certificate_sds_secret_configs:
          - name: gateway:certificate
            sds_config:
              ads: {}
              resource_api_version: V3
          tls_params:
            tls_maximum_protocol_version: TLSv1_3
            tls_minimum_protocol_version: TLSv1_3
          validation_context_sds_secret_config:
            name: trust:us
            sds_config:
              ads: {}
              resource_api_version: V3
        max_session_keys: 0
        sni: 5432._.db.shop.tcp.gtm.internal
    transport_socket_matches:
    - match:
        check: true
      name: gw-roles
      transport_socket:
        name: envoy.transport_sockets.tls
        typed_config:
          '@type': type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext
          common_tls_context:
            tls_certificate_sds_secret_configs:
            - name: gateway:certificate
              sds_config:
                ads: {}
                resource_api_version: V3
            tls_params:
              tls_maximum_protocol_version: TLSv1_3
              tls_minimum_protocol_version: TLSv1_3
            validation_context_sds_secret_config:
              name: trust:us
              sds_config:
                ads: {}
                resource_api_version: V3
          max_session_keys: 0
          sni: 0._.roles.gtm.tcp.gtm.internal
    type: EDS
    upstream_connection_options:
      tcp_keepalive:
        keepalive_interval: 10
        keepalive_probes: 6
        keepalive_time: 30
  shop/db|egress:
    alt_stat_name: (removed)
    cluster_type:
      name: envoy.clusters.aggregate
      typed_config:
        '@type': type.googleapis.com/envoy.extensions.clusters.aggregate.v3.ClusterConfig
        clusters:
        - gtm-sessions|shop/db|@local|a495bd94
        - gtm-sessions|shop/db|us|2e37be60
    common_lb_config:
      healthy_panic_threshold:
        value: (removed)
      locality_weighted_lb_config: (removed)
      update_merge_window: (removed)
    connect_timeout: (removed)
    eds_cluster_config: (removed)
    ignore_health_on_host_removal: (removed)
    lb_policy: CLUSTER_PROVIDED
    metadata: (removed)
    outlier_detection: (removed)
    per_connection_buffer_limit_bytes: (removed)
    transport_socket: (removed)
    transport_socket_matches: (removed)
    type: (removed)
ClusterLoadAssignment:
  5432._.db.shop.forwarded.tcp.gtm.internal|local: (removed)
  5432._.db.shop.tcp.gtm.internal|local: (removed)
  gtm-demotion|shop/db: (removed)
  gtm-gate|shop/db|@local|direct: (removed)
  gtm-metadata-pins:
    endpoints:
      '[0]':
        lb_endpoints:
          /dev/null/4282a840c572861c: (removed)
          /dev/null/6d189a0601e490ec: (removed)
  gtm-sessions|shop/db|@local|a495bd94:
    cluster_name: gtm-sessions|shop/db|@local|a495bd94
    endpoints:
    - lb_endpoints:
      - endpoint:
          address:
            socket_address:
              address: 10.0.3.1
              port_value: 5432
          health_check_config:
            address:
              pipe:
                path: '@gtm-gates-0681b7a202526a3b-roles'
            hostname: 0a000301-5432.db.shop
      - endpoint:
          address:
            socket_address:
              address: 10.0.3.2
              port_value: 5432
          health_check_config:
            address:
              pipe:
                path: '@gtm-gates-0681b7a202526a3b-roles'
            hostname: 0a000302-5432.db.shop
    policy:
      overprovisioning_factor: 100000
  gtm-sessions|shop/db|eu|09ab8dc0:
    cluster_name: gtm-sessions|shop/db|eu|09ab8dc0
    policy:
      overprovisioning_factor: 100000
  gtm-sessions|shop/db|us|2e37be60:
    cluster_name: gtm-sessions|shop/db|us|2e37be60
    endpoints:
    - lb_endpoints:
      - endpoint:
          address:
            socket_address:
              address: 192.0.2.2
              port_value: 15443
    policy:
      overprovisioning_factor: 100000
  shop/db|egress: (removed)
Listener:
  gtm-demotion|shop/db: (removed)
  gtm-exit|shop/db: (removed)
  gtm-gate|shop/db|@local|: (removed)
  gtm-gate|shop/db|@local|direct: (removed)
  gtm-gate|shop/db|eu|: (removed)
  gtm-gate|shop/db|us|: (removed)
RouteConfiguration:
  gtm-gates:
    virtual_hosts:
      gtm-gates:
        routes:
          '[1]': (removed)
          '[2]': (removed)
          '[3]': (removed)
  gtm-roles:
    virtual_hosts:
      (order):
      - passing
      - '*'
      - 0a000301-5432.db.shop
      - 0a000302-5432.db.shop
      - db.shop
      '*.db.shop': (removed)
      0a000301-5432.db.shop:
        domains:
        - 0a000301-5432.db.shop
        name: 0a000301-5432.db.shop
        routes:
        - match:
            path: /
          route:
            cluster: gtm-check|0a000301-5432|db|shop
            host_rewrite_literal: passing
            timeout: 1s
      0a000302-5432.db.shop:
        domains:
        - 0a000302-5432.db.shop
        name: 0a000302-5432.db.shop
        routes:
        - match:
            path: /
          route:
            cluster: gtm-check|0a000302-5432|db|shop
            host_rewrite_literal: passing
            timeout: 1s
      db.shop:
        domains:
        - db.shop
        name: db.shop
        routes:
        - direct_response:
            status: 200
          match:
            path: /
