Pod:
  Cluster:
    direct:
      circuit_breakers:
        thresholds:
        - max_connections: 100000
          max_pending_requests: 100000
          max_requests: 100000
          max_retries: 100000
      connect_timeout: 10s
      lb_policy: CLUSTER_PROVIDED
      name: direct
      original_dst_lb_config:
        metadata_key:
          key: gtm.caller
          path:
          - key: address
      per_connection_buffer_limit_bytes: 65536
      type: ORIGINAL_DST
      typed_extension_protocol_options:
        envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
          '@type': type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions
          common_http_protocol_options:
            idle_timeout: 1.500s
            max_headers_count: 1000
          use_downstream_protocol_config:
            http2_protocol_options:
              allow_connect: true
              initial_connection_window_size: 1073741824
              initial_stream_window_size: 131072
            http_protocol_options:
              enable_trailers: true
      upstream_connection_options:
        tcp_keepalive:
          keepalive_interval: 10
          keepalive_probes: 6
          keepalive_time: 30
    gateways:
      circuit_breakers:
        thresholds:
        - max_connections: 100000
          max_pending_requests: 100000
          max_requests: 100000
          max_retries: 100000
      connect_timeout: 2s
      eds_cluster_config:
        eds_config:
          ads: {}
          resource_api_version: V3
      name: gateways
      outlier_detection:
        enforcing_consecutive_5xx: 0
        enforcing_success_rate: 0
        max_ejection_percent: 50
        split_external_local_origin_errors: true
      per_connection_buffer_limit_bytes: 65536
      transport_socket:
        name: envoy.transport_sockets.tls
        typed_config:
          '@type': type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext
          common_tls_context:
            alpn_protocols:
            - h2
            tls_certificate_sds_secret_configs:
            - name: workload:certificate
              sds_config:
                ads: {}
                resource_api_version: V3
            tls_params:
              tls_maximum_protocol_version: TLSv1_3
            validation_context_sds_secret_config:
              name: trust:own-gateways
              sds_config:
                ads: {}
                resource_api_version: V3
          max_session_keys: 0
          sni: eu.gateway.gtm.internal
      type: EDS
      typed_extension_protocol_options:
        envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
          '@type': type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions
          common_http_protocol_options:
            max_connection_duration: 3600s
            max_headers_count: 1000
            max_requests_per_connection: 240
          explicit_http_config:
            http2_protocol_options:
              allow_connect: true
              connection_keepalive:
                interval: 30s
                timeout: 20s
              initial_connection_window_size: 1073741824
              initial_stream_window_size: 131072
    gateways-then-direct:
      circuit_breakers:
        thresholds:
        - max_connections: 100000
          max_pending_requests: 100000
          max_requests: 100000
          max_retries: 100000
      cluster_type:
        name: envoy.clusters.composite
        typed_config:
          '@type': type.googleapis.com/google.protobuf.StringValue
          value: type.googleapis.com/envoy.extensions.clusters.composite.v3.ClusterConfig b'\n\n\n\x08gateways\n\n\n\x08gateways\n\n\n\x08gateways\n\x0e\n\x0crestore-host'
      connect_timeout: 10s
      lb_policy: CLUSTER_PROVIDED
      name: gateways-then-direct
      per_connection_buffer_limit_bytes: 65536
    original-destination:
      circuit_breakers:
        thresholds:
        - max_connections: 100000
          max_pending_requests: 100000
          max_requests: 100000
          max_retries: 100000
      connect_timeout: 10s
      lb_policy: CLUSTER_PROVIDED
      name: original-destination
      per_connection_buffer_limit_bytes: 65536
      type: ORIGINAL_DST
      typed_extension_protocol_options:
        envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
          '@type': type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions
          common_http_protocol_options:
            idle_timeout: 1.500s
            max_headers_count: 1000
          use_downstream_protocol_config:
            http2_protocol_options:
              allow_connect: true
              initial_connection_window_size: 1073741824
              initial_stream_window_size: 131072
            http_protocol_options:
              enable_trailers: true
      upstream_connection_options:
        tcp_keepalive:
          keepalive_interval: 10
          keepalive_probes: 6
          keepalive_time: 30
    port-announcements:
      health_checks:
      - healthy_threshold: 1
        interval: 2s
        no_traffic_interval: 2s
        tcp_health_check: {}
        timeout: 2s
        unhealthy_threshold: 1
      load_assignment:
        cluster_name: port-announcements
        endpoints:
        - lb_endpoints:
          - endpoint:
              address:
                socket_address:
                  address: 127.250.31.145
                  port_value: 15002
          - endpoint:
              address:
                socket_address:
                  address: 127.253.0.2
                  port_value: 15002
          - endpoint:
              address:
                socket_address:
                  address: 127.251.31.144
                  port_value: 15002
          - endpoint:
              address:
                socket_address:
                  address: 127.252.31.144
                  port_value: 15002
          - endpoint:
              address:
                socket_address:
                  address: 127.253.0.1
                  port_value: 15002
      name: port-announcements
    restore-host:
      circuit_breakers:
        thresholds:
        - max_connections: 100000
          max_pending_requests: 100000
          max_requests: 100000
          max_retries: 100000
      connect_timeout: 10s
      load_assignment:
        cluster_name: restore-host
        endpoints:
        - lb_endpoints:
          - endpoint:
              address:
                pipe:
                  path: '@gtm-restore-host'
      name: restore-host
      per_connection_buffer_limit_bytes: 65536
      typed_extension_protocol_options:
        envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
          '@type': type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions
          common_http_protocol_options:
            idle_timeout: 1.500s
            max_headers_count: 1000
          use_downstream_protocol_config:
            http2_protocol_options:
              allow_connect: true
              initial_connection_window_size: 1073741824
              initial_stream_window_size: 131072
            http_protocol_options:
              enable_trailers: true
  ClusterLoadAssignment:
    gateways:
      cluster_name: gateways
      endpoints:
      - lb_endpoints:
        - endpoint:
            address:
              socket_address:
                address: 10.0.0.1
                port_value: 15001
  Listener:
    inbound-capture:
      additional_addresses:
      - address:
          socket_address:
            address: '::'
            port_value: 15006
      address:
        socket_address:
          address: 0.0.0.0
          port_value: 15006
      default_filter_chain: {}
      filter_chains:
      - filter_chain_match:
          destination_port: 15006
        name: placeholder
      - name: unlisted|0
      - filter_chain_match:
          destination_port: 8081
          source_prefix_ranges:
          - address_prefix: 10.0.0.0
            prefix_len: 8
        filters:
        - config_discovery:
            apply_default_config_without_warming: true
            config_source:
              ads: {}
              resource_api_version: V3
            default_config:
              '@type': type.googleapis.com/envoy.extensions.filters.network.rbac.v3.RBAC
              stat_prefix: access.
            type_urls:
            - type.googleapis.com/envoy.extensions.filters.network.rbac.v3.RBAC
          name: gtm.tcp/inbound-capture/unlisted|8081/76d6aade74cb/access
        - config_discovery:
            apply_default_config_without_warming: true
            config_source:
              ads: {}
              resource_api_version: V3
            default_config:
              '@type': type.googleapis.com/envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy
              cluster: original-destination
              idle_timeout: 0s
              max_connect_attempts: 1
              stat_prefix: unconfigured
            type_urls:
            - type.googleapis.com/envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy
          name: gtm.tcp/inbound-capture/unlisted|8081/76d6aade74cb/proxy
        name: unlisted|8081 c5aff253abba
      - filter_chain_match:
          destination_port: 8081
          source_prefix_ranges:
          - address_prefix: 127.0.0.0
            prefix_len: 8
        filters:
        - config_discovery:
            apply_default_config_without_warming: true
            config_source:
              ads: {}
              resource_api_version: V3
            default_config:
              '@type': type.googleapis.com/envoy.extensions.filters.network.rbac.v3.RBAC
              stat_prefix: access.
            type_urls:
            - type.googleapis.com/envoy.extensions.filters.network.rbac.v3.RBAC
          name: gtm.tcp/inbound-capture/unlisted|8081/76d6aade74cb/access
        - config_discovery:
            apply_default_config_without_warming: true
            config_source:
              ads: {}
              resource_api_version: V3
            default_config:
              '@type': type.googleapis.com/envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy
              cluster: original-destination
              idle_timeout: 0s
              max_connect_attempts: 1
              stat_prefix: unconfigured
            type_urls:
            - type.googleapis.com/envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy
          name: gtm.tcp/inbound-capture/unlisted|8081/76d6aade74cb/proxy
        name: unlisted|8081 2217bb14d277
      - filter_chain_match:
          destination_port: 8081
          source_prefix_ranges:
          - address_prefix: 172.16.0.0
            prefix_len: 12
        filters:
        - config_discovery:
            apply_default_config_without_warming: true
            config_source:
              ads: {}
              resource_api_version: V3
            default_config:
              '@type': type.googleapis.com/envoy.extensions.filters.network.rbac.v3.RBAC
              stat_prefix: access.
            type_urls:
            - type.googleapis.com/envoy.extensions.filters.network.rbac.v3.RBAC
          name: gtm.tcp/inbound-capture/unlisted|8081/76d6aade74cb/access
        - config_discovery:
            apply_default_config_without_warming: true
            config_source:
              ads: {}
              resource_api_version: V3
            default_config:
              '@type': type.googleapis.com/envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy
              cluster: original-destination
              idle_timeout: 0s
              max_connect_attempts: 1
              stat_prefix: unconfigured
            type_urls:
            - type.googleapis.com/envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy
          name: gtm.tcp/inbound-capture/unlisted|8081/76d6aade74cb/proxy
        name: unlisted|8081 340fc57e555d
      - filter_chain_match:
          destination_port: 8081
          source_prefix_ranges:
          - address_prefix: 192.168.0.0
            prefix_len: 16
        filters:
        - config_discovery:
            apply_default_config_without_warming: true
            config_source:
              ads: {}
              resource_api_version: V3
            default_config:
              '@type': type.googleapis.com/envoy.extensions.filters.network.rbac.v3.RBAC
              stat_prefix: access.
            type_urls:
            - type.googleapis.com/envoy.extensions.filters.network.rbac.v3.RBAC
          name: gtm.tcp/inbound-capture/unlisted|8081/76d6aade74cb/access
        - config_discovery:
            apply_default_config_without_warming: true
            config_source:
              ads: {}
              resource_api_version: V3
            default_config:
              '@type': type.googleapis.com/envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy
              cluster: original-destination
              idle_timeout: 0s
              max_connect_attempts: 1
              stat_prefix: unconfigured
            type_urls:
            - type.googleapis.com/envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy
          name: gtm.tcp/inbound-capture/unlisted|8081/76d6aade74cb/proxy
        name: unlisted|8081 d7a33096e8ec
      - filter_chain_match:
          destination_port: 8081
          source_prefix_ranges:
          - address_prefix: 0.0.0.0
            prefix_len: 0
        filters:
        - config_discovery:
            apply_default_config_without_warming: true
            config_source:
              ads: {}
              resource_api_version: V3
            default_config:
              '@type': type.googleapis.com/envoy.extensions.filters.network.rbac.v3.RBAC
              stat_prefix: access.
            type_urls:
            - type.googleapis.com/envoy.extensions.filters.network.rbac.v3.RBAC
          name: gtm.tcp/inbound-capture/unlisted|8081/76d6aade74cb/access
        - config_discovery:
            apply_default_config_without_warming: true
            config_source:
              ads: {}
              resource_api_version: V3
            default_config:
              '@type': type.googleapis.com/envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy
              cluster: original-destination
              idle_timeout: 0s
              max_connect_attempts: 1
              stat_prefix: unconfigured
            type_urls:
            - type.googleapis.com/envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy
          name: gtm.tcp/inbound-capture/unlisted|8081/76d6aade74cb/proxy
        name: unlisted|8081 dea16881a08d
      - filter_chain_match:
          destination_port: 8081
          source_prefix_ranges:
          - address_prefix: '::'
            prefix_len: 0
        filters:
        - config_discovery:
            apply_default_config_without_warming: true
            config_source:
              ads: {}
              resource_api_version: V3
            default_config:
              '@type': type.googleapis.com/envoy.extensions.filters.network.rbac.v3.RBAC
              stat_prefix: access.
            type_urls:
            - type.googleapis.com/envoy.extensions.filters.network.rbac.v3.RBAC
          name: gtm.tcp/inbound-capture/unlisted|8081/76d6aade74cb/access
        - config_discovery:
            apply_default_config_without_warming: true
            config_source:
              ads: {}
              resource_api_version: V3
            default_config:
              '@type': type.googleapis.com/envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy
              cluster: original-destination
              idle_timeout: 0s
              max_connect_attempts: 1
              stat_prefix: unconfigured
            type_urls:
            - type.googleapis.com/envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy
          name: gtm.tcp/inbound-capture/unlisted|8081/76d6aade74cb/proxy
        name: unlisted|8081 b8b8fa001aca
      name: inbound-capture
      per_connection_buffer_limit_bytes: 65536
      socket_options:
      - description: SO_KEEPALIVE
        int_value: '1'
        level: '1'
        name: '9'
      - description: TCP_KEEPIDLE
        int_value: '30'
        level: '6'
        name: '4'
      - description: TCP_KEEPINTVL
        int_value: '10'
        level: '6'
        name: '5'
      - description: TCP_KEEPCNT
        int_value: '6'
        level: '6'
        name: '6'
      traffic_direction: INBOUND
      use_original_dst: true
    inbound|8080:
      additional_addresses:
      - address:
          socket_address:
            address: '::'
            port_value: 8080
      address:
        socket_address:
          address: 0.0.0.0
          port_value: 8080
      bind_to_port: false
      filter_chains:
      - filters:
        - name: envoy.filters.network.http_connection_manager
          typed_config:
            '@type': type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
            common_http_protocol_options:
              max_connection_duration: 3600s
              max_headers_count: 1000
            early_header_mutation_extensions:
            - name: envoy.http.early_header_mutation.header_mutation
              typed_config:
                '@type': type.googleapis.com/envoy.extensions.http.early_header_mutation.header_mutation.v3.HeaderMutation
                mutations:
                - append:
                    append_action: OVERWRITE_IF_EXISTS_OR_ADD
                    header:
                      key: x-gtm-caller
                      value: '%DOWNSTREAM_PEER_URI_SAN% spiffe://eu.cluster.gtm.internal %REQ(x-gtm-caller)%'
                - append:
                    append_action: OVERWRITE_IF_EXISTS_OR_ADD
                    header:
                      key: x-gtm-peer
                      value: peer=%DOWNSTREAM_PEER_URI_SAN%
            forward_client_cert_details: SANITIZE_SET
            generate_request_id: false
            http1_safe_max_connection_duration: true
            http2_protocol_options:
              allow_connect: true
              initial_connection_window_size: 1073741824
              initial_stream_window_size: 131072
              override_stream_error_on_invalid_http_message: true
            http_filters:
            - name: gtm.caller
              typed_config:
                '@type': type.googleapis.com/envoy.extensions.filters.http.header_to_metadata.v3.Config
                request_rules:
                - header: x-gtm-caller
                  on_header_present:
                    key: workload
                    metadata_namespace: gtm.caller
                    regex_value_rewrite:
                      pattern:
                        regex: ^(?:spiffe://eu\.cluster\.gtm\.internal/gtm/gateway/eu spiffe://[a-z0-9._-]+ (spiffe://[a-z0-9._-]+(?:/[A-Za-z0-9._-]+)+)|spiffe://[a-z0-9._-]+/gtm/\C*|spiffe://[a-z0-9._-]+((?:/[A-Za-z0-9._-]+)+)
                          (spiffe://[a-z0-9._-]+) \C*|\C*)$
                      substitution: \1\3\2
                  remove: true
            - disabled: true
              name: gtm.direct_callers
              typed_config:
                '@type': type.googleapis.com/envoy.extensions.filters.http.header_mutation.v3.HeaderMutation
            - disabled: true
              name: gtm.jwt
              typed_config:
                '@type': type.googleapis.com/envoy.extensions.filters.http.jwt_authn.v3.JwtAuthentication
            - name: gtm.access
              typed_config:
                '@type': type.googleapis.com/envoy.extensions.filters.http.rbac.v3.RBAC
                shadow_rules_stat_prefix: audit_
            - name: envoy.filters.http.router
              typed_config:
                '@type': type.googleapis.com/envoy.extensions.filters.http.router.v3.Router
                suppress_envoy_headers: true
            http_protocol_options:
              accept_http_10: true
              allow_custom_methods: true
              enable_trailers: true
              ignore_http_11_upgrade:
              - ignore_case: true
                prefix: TLS/
              - ignore_case: true
                prefix: HTTP/
            internal_address_config:
              cidr_ranges:
              - address_prefix: 255.255.255.255
                prefix_len: 32
            local_reply_config:
              mappers:
              - body:
                  inline_string: 'gtm rejects this upgrade, because policies could not check the requests that follow
                    it; use WebSocket or a TCP port

                    '
                filter:
                  and_filter:
                    filters:
                    - status_code_filter:
                        comparison:
                          value:
                            default_value: 403
                            runtime_key: gtm.status_403
                    - header_filter:
                        header:
                          invert_match: true
                          name: upgrade
                          string_match:
                            exact: websocket
                            ignore_case: true
              - body:
                  inline_string: 'gtm cannot parse this request; check its method and headers, and percent-encode
                    its URL

                    '
                filter:
                  and_filter:
                    filters:
                    - status_code_filter:
                        comparison:
                          value:
                            default_value: 400
                            runtime_key: gtm.status_400
                    - header_filter:
                        header:
                          name: :path
                          present_match: false
            max_request_headers_kb: 256
            normalize_path: true
            proxy_100_continue: true
            rds:
              config_source:
                ads: {}
                resource_api_version: V3
              route_config_name: inbound|shop/web|80
            server_header_transformation: PASS_THROUGH
            set_current_client_cert_details:
              uri: true
            stat_prefix: inbound|shop/web|80
            stream_idle_timeout: 0s
            upgrade_configs:
            - upgrade_type: websocket
            - upgrade_type: spdy/3.1
            - upgrade_type: tcp
            - upgrade_type: derp
            - upgrade_type: tailscale-control-protocol
        transport_socket:
          name: envoy.transport_sockets.tls
          typed_config:
            '@type': type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.DownstreamTlsContext
            common_tls_context:
              alpn_protocols:
              - h2
              - http/1.1
              tls_certificate_sds_secret_configs:
              - name: workload:certificate
                sds_config:
                  ads: {}
                  resource_api_version: V3
              tls_params:
                tls_maximum_protocol_version: TLSv1_3
              validation_context_sds_secret_config:
                name: trust:workloads:local
                sds_config:
                  ads: {}
                  resource_api_version: V3
            disable_stateful_session_resumption: true
            disable_stateless_session_resumption: true
            require_client_certificate: true
        transport_socket_connect_timeout: 5s
      name: inbound|8080
      per_connection_buffer_limit_bytes: 65536
      traffic_direction: INBOUND
    outbound:
      address:
        socket_address:
          address: 127.0.0.1
          port_value: 15001
      filter_chains:
      - filters:
        - name: envoy.filters.network.http_connection_manager
          typed_config:
            '@type': type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
            common_http_protocol_options:
              max_headers_count: 1000
            generate_request_id: false
            http2_protocol_options:
              allow_connect: true
              initial_connection_window_size: 1073741824
              initial_stream_window_size: 131072
              override_stream_error_on_invalid_http_message: true
            http_filters:
            - name: envoy.filters.http.router
              typed_config:
                '@type': type.googleapis.com/envoy.extensions.filters.http.router.v3.Router
                suppress_envoy_headers: true
            http_protocol_options:
              accept_http_10: true
              allow_custom_methods: true
              enable_trailers: true
              ignore_http_11_upgrade:
              - ignore_case: true
                prefix: TLS/
              - ignore_case: true
                prefix: HTTP/
            internal_address_config:
              cidr_ranges:
              - address_prefix: 255.255.255.255
                prefix_len: 32
            local_reply_config:
              mappers:
              - body:
                  inline_string: 'gtm rejects this upgrade, because policies could not check the requests that follow
                    it; use WebSocket or a TCP port

                    '
                filter:
                  and_filter:
                    filters:
                    - status_code_filter:
                        comparison:
                          value:
                            default_value: 403
                            runtime_key: gtm.status_403
                    - header_filter:
                        header:
                          invert_match: true
                          name: upgrade
                          string_match:
                            exact: websocket
                            ignore_case: true
              - body:
                  inline_string: 'gtm cannot parse this request; check its method and headers, and percent-encode
                    its URL

                    '
                filter:
                  and_filter:
                    filters:
                    - status_code_filter:
                        comparison:
                          value:
                            default_value: 400
                            runtime_key: gtm.status_400
                    - header_filter:
                        header:
                          name: :path
                          present_match: false
            max_request_headers_kb: 256
            proxy_100_continue: true
            rds:
              config_source:
                ads: {}
                resource_api_version: V3
              route_config_name: outbound
            server_header_transformation: PASS_THROUGH
            stat_prefix: outbound
            stream_idle_timeout: 0s
            upgrade_configs:
            - upgrade_type: websocket
            - upgrade_type: spdy/3.1
            - upgrade_type: tcp
            - upgrade_type: derp
            - upgrade_type: tailscale-control-protocol
      name: outbound
      per_connection_buffer_limit_bytes: 65536
      socket_options:
      - description: SO_KEEPALIVE
        int_value: '1'
        level: '1'
        name: '9'
      - description: TCP_KEEPIDLE
        int_value: '30'
        level: '6'
        name: '4'
      - description: TCP_KEEPINTVL
        int_value: '10'
        level: '6'
        name: '5'
      - description: TCP_KEEPCNT
        int_value: '6'
        level: '6'
        name: '6'
    outbound-capture:
      additional_addresses:
      - address:
          socket_address:
            address: ::1
            port_value: 15002
      address:
        socket_address:
          address: 127.0.0.1
          port_value: 15002
      default_filter_chain:
        filters:
        - name: envoy.filters.network.tcp_proxy
          typed_config:
            '@type': type.googleapis.com/envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy
            cluster: original-destination
            idle_timeout: 0s
            stat_prefix: outbound-capture
      filter_chains:
      - filter_chain_match:
          destination_port: 15002
          prefix_ranges:
          - address_prefix: 127.0.0.1
            prefix_len: 32
        name: placeholder
      - filter_chain_match:
          destination_port: 80
          prefix_ranges:
          - address_prefix: 10.96.0.1
            prefix_len: 32
          - address_prefix: fd00::1
            prefix_len: 128
        filters:
        - name: envoy.filters.network.http_connection_manager
          typed_config:
            '@type': type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
            common_http_protocol_options:
              max_headers_count: 1000
            generate_request_id: false
            http2_protocol_options:
              allow_connect: true
              initial_connection_window_size: 1073741824
              initial_stream_window_size: 131072
              override_stream_error_on_invalid_http_message: true
            http_filters:
            - name: envoy.filters.http.router
              typed_config:
                '@type': type.googleapis.com/envoy.extensions.filters.http.router.v3.Router
                suppress_envoy_headers: true
            http_protocol_options:
              accept_http_10: true
              allow_custom_methods: true
              enable_trailers: true
              ignore_http_11_upgrade:
              - ignore_case: true
                prefix: TLS/
              - ignore_case: true
                prefix: HTTP/
            internal_address_config:
              cidr_ranges:
              - address_prefix: 255.255.255.255
                prefix_len: 32
            local_reply_config:
              mappers:
              - body:
                  inline_string: 'gtm rejects this upgrade, because policies could not check the requests that follow
                    it; use WebSocket or a TCP port

                    '
                filter:
                  and_filter:
                    filters:
                    - status_code_filter:
                        comparison:
                          value:
                            default_value: 403
                            runtime_key: gtm.status_403
                    - header_filter:
                        header:
                          invert_match: true
                          name: upgrade
                          string_match:
                            exact: websocket
                            ignore_case: true
              - body:
                  inline_string: 'gtm cannot parse this request; check its method and headers, and percent-encode
                    its URL

                    '
                filter:
                  and_filter:
                    filters:
                    - status_code_filter:
                        comparison:
                          value:
                            default_value: 400
                            runtime_key: gtm.status_400
                    - header_filter:
                        header:
                          name: :path
                          present_match: false
            max_request_headers_kb: 256
            proxy_100_continue: true
            rds:
              config_source:
                ads: {}
                resource_api_version: V3
              route_config_name: outbound|shop/web|80
            server_header_transformation: PASS_THROUGH
            stat_prefix: intercepted
            stream_idle_timeout: 0s
            upgrade_configs:
            - upgrade_type: websocket
            - upgrade_type: spdy/3.1
            - upgrade_type: tcp
            - upgrade_type: derp
            - upgrade_type: tailscale-control-protocol
      listener_filters:
      - name: envoy.filters.listener.original_dst
        typed_config:
          '@type': type.googleapis.com/envoy.extensions.filters.listener.original_dst.v3.OriginalDst
      name: outbound-capture
      per_connection_buffer_limit_bytes: 65536
      socket_options:
      - description: SO_KEEPALIVE
        int_value: '1'
        level: '1'
        name: '9'
      - description: TCP_KEEPIDLE
        int_value: '30'
        level: '6'
        name: '4'
      - description: TCP_KEEPINTVL
        int_value: '10'
        level: '6'
        name: '5'
      - description: TCP_KEEPCNT
        int_value: '6'
        level: '6'
        name: '6'
    restore-host:
      address:
        pipe:
          path: '@gtm-restore-host'
      filter_chains:
      - filters:
        - name: envoy.filters.network.http_connection_manager
          typed_config:
            '@type': type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
            common_http_protocol_options:
              max_headers_count: 1000
            early_header_mutation_extensions:
            - name: envoy.http.early_header_mutation.header_mutation
              typed_config:
                '@type': type.googleapis.com/envoy.extensions.http.early_header_mutation.header_mutation.v3.HeaderMutation
                mutations:
                - append:
                    append_action: OVERWRITE_IF_EXISTS_OR_ADD
                    header:
                      key: x-gtm-original
                      value: '%REQ(:AUTHORITY)% %REQ(x-gtm-original)%'
            generate_request_id: false
            http2_protocol_options:
              allow_connect: true
              initial_connection_window_size: 1073741824
              initial_stream_window_size: 131072
              override_stream_error_on_invalid_http_message: true
            http_filters:
            - name: gtm.caller.original
              typed_config:
                '@type': type.googleapis.com/envoy.extensions.filters.http.header_to_metadata.v3.Config
                request_rules:
                - header: x-gtm-original
                  on_header_present:
                    key: authority
                    metadata_namespace: gtm.caller
                    regex_value_rewrite:
                      pattern:
                        regex: ^(?:(\S+) [^/]+/([\w.:~%\[\]-]+)|\C*)$
                      substitution: \1
                - header: x-gtm-original
                  on_header_present:
                    key: host
                    metadata_namespace: gtm.caller
                    regex_value_rewrite:
                      pattern:
                        regex: ^(?:(\S+) [^/]+/([\w.:~%\[\]-]+)|\C*)$
                      substitution: \2
                - header: x-gtm-original
                  on_header_present:
                    key: address
                    metadata_namespace: gtm.caller
                    regex_value_rewrite:
                      pattern:
                        regex: ^(?:\S+ ([^/]+)/)?\C*$
                      substitution: \1
                  remove: true
            - name: envoy.filters.http.router
              typed_config:
                '@type': type.googleapis.com/envoy.extensions.filters.http.router.v3.Router
                suppress_envoy_headers: true
            http_protocol_options:
              accept_http_10: true
              allow_custom_methods: true
              enable_trailers: true
              ignore_http_11_upgrade:
              - ignore_case: true
                prefix: TLS/
              - ignore_case: true
                prefix: HTTP/
            internal_address_config:
              cidr_ranges:
              - address_prefix: 255.255.255.255
                prefix_len: 32
            local_reply_config:
              mappers:
              - body:
                  inline_string: 'gtm rejects this upgrade, because policies could not check the requests that follow
                    it; use WebSocket or a TCP port

                    '
                filter:
                  and_filter:
                    filters:
                    - status_code_filter:
                        comparison:
                          value:
                            default_value: 403
                            runtime_key: gtm.status_403
                    - header_filter:
                        header:
                          invert_match: true
                          name: upgrade
                          string_match:
                            exact: websocket
                            ignore_case: true
              - body:
                  inline_string: 'gtm cannot parse this request; check its method and headers, and percent-encode
                    its URL

                    '
                filter:
                  and_filter:
                    filters:
                    - status_code_filter:
                        comparison:
                          value:
                            default_value: 400
                            runtime_key: gtm.status_400
                    - header_filter:
                        header:
                          name: :path
                          present_match: false
            max_request_headers_kb: 256
            proxy_100_continue: true
            rds:
              config_source:
                ads: {}
                resource_api_version: V3
              route_config_name: restore-host
            server_header_transformation: PASS_THROUGH
            stat_prefix: restore-host
            stream_idle_timeout: 0s
            upgrade_configs:
            - upgrade_type: websocket
            - upgrade_type: spdy/3.1
            - upgrade_type: tcp
            - upgrade_type: derp
            - upgrade_type: tailscale-control-protocol
      name: restore-host
      per_connection_buffer_limit_bytes: 65536
  RouteConfiguration:
    inbound|shop/web|80:
      name: inbound|shop/web|80
      virtual_hosts:
      - domains:
        - '*'
        name: inbound|shop/web|80
        request_body_buffer_limit: '1048576'
        routes:
        - direct_response:
            status: 403
          match:
            headers:
            - name: upgrade
              string_match:
                safe_regex:
                  regex: (?i)spdy/3\.1|tcp|derp|tailscale\-control\-protocol
            prefix: /
          name: tunnel
        - match:
            headers:
            - name: x-gtm-peer
              string_match:
                exact: peer=spiffe://eu.cluster.gtm.internal/gtm/gateway/eu
            prefix: /
          request_headers_to_add:
          - append_action: OVERWRITE_IF_EXISTS_OR_ADD
            header:
              key: x-gtm-caller
              value: '%DYNAMIC_METADATA(gtm.caller:workload)%'
          request_headers_to_remove:
          - x-gtm-peer
          - x-gtm-service
          - x-gtm-host
          route:
            cluster: original-destination
            timeout: 0s
          typed_per_filter_config:
            gtm.access:
              '@type': type.googleapis.com/envoy.extensions.filters.http.rbac.v3.RBACPerRoute
              rbac:
                matcher:
                  matcher_list:
                    matchers:
                    - on_match:
                        action:
                          name: shop/web
                          typed_config:
                            '@type': type.googleapis.com/envoy.config.rbac.v3.Action
                            name: shop/web
                      predicate:
                        single_predicate:
                          custom_match:
                            name: identity
                            typed_config:
                              '@type': type.googleapis.com/envoy.extensions.matching.input_matchers.metadata.v3.Metadata
                              value:
                                string_match:
                                  safe_regex:
                                    regex: spiffe://[^/,]+/ns/shop/sa/orders
                          input:
                            name: identity
                            typed_config:
                              '@type': type.googleapis.com/envoy.extensions.matching.common_inputs.network.v3.DynamicMetadataInput
                              filter: gtm.caller
                              path:
                              - key: workload
                  on_no_match:
                    action:
                      name: nothing-fits
                      typed_config:
                        '@type': type.googleapis.com/envoy.config.rbac.v3.Action
                        action: DENY
                        name: nothing-fits
        - match:
            prefix: /
          request_headers_to_add:
          - append_action: OVERWRITE_IF_EXISTS_OR_ADD
            header:
              key: x-gtm-caller
              value: '%DYNAMIC_METADATA(gtm.caller:workload)%'
          request_headers_to_remove:
          - x-gtm-peer
          - x-gtm-service
          - x-gtm-host
          route:
            cluster: original-destination
            timeout: 0s
          typed_per_filter_config:
            gtm.access:
              '@type': type.googleapis.com/envoy.extensions.filters.http.rbac.v3.RBACPerRoute
              rbac:
                matcher:
                  matcher_list:
                    matchers:
                    - on_match:
                        action:
                          name: PeerAuthentication STRICT
                          typed_config:
                            '@type': type.googleapis.com/envoy.config.rbac.v3.Action
                            action: DENY
                            name: PeerAuthentication STRICT
                      predicate:
                        not_matcher:
                          single_predicate:
                            custom_match:
                              name: identity
                              typed_config:
                                '@type': type.googleapis.com/envoy.extensions.matching.input_matchers.metadata.v3.Metadata
                                value:
                                  string_match:
                                    safe_regex:
                                      regex: .+
                            input:
                              name: identity
                              typed_config:
                                '@type': type.googleapis.com/envoy.extensions.matching.common_inputs.network.v3.DynamicMetadataInput
                                filter: gtm.caller
                                path:
                                - key: workload
                    - on_match:
                        action:
                          name: shop/web
                          typed_config:
                            '@type': type.googleapis.com/envoy.config.rbac.v3.Action
                            name: shop/web
                      predicate:
                        single_predicate:
                          custom_match:
                            name: identity
                            typed_config:
                              '@type': type.googleapis.com/envoy.extensions.matching.input_matchers.metadata.v3.Metadata
                              value:
                                string_match:
                                  safe_regex:
                                    regex: spiffe://[^/,]+/ns/shop/sa/orders
                          input:
                            name: identity
                            typed_config:
                              '@type': type.googleapis.com/envoy.extensions.matching.common_inputs.network.v3.DynamicMetadataInput
                              filter: gtm.caller
                              path:
                              - key: workload
                  on_no_match:
                    action:
                      name: nothing-fits
                      typed_config:
                        '@type': type.googleapis.com/envoy.config.rbac.v3.Action
                        action: DENY
                        name: nothing-fits
            gtm.direct_callers:
              '@type': type.googleapis.com/envoy.extensions.filters.http.header_mutation.v3.HeaderMutationPerRoute
              mutations:
                request_mutations:
                - remove_on_match:
                    key_matcher:
                      safe_regex:
                        regex: ^x(?:-gtm-(?:h(?:o(?:p(?:s[!-~][!-~]*|[^s][!-~]*)?|[^p][!-~]*)?|[^o][!-~]*)?|p(?:e(?:e(?:r[!-~][!-~]*|[^r][!-~]*)?|[^e][!-~]*)?|[^e][!-~]*)?|[^hp][!-~]*)?|(?:[!-,.^-`|~]gtm[!-.^-`|~]|-gtm[!-,.^-`|~])[!-~]*|(?:[!-,.^-`|~]envoy[!-.^-`|~]|-envoy[!-,.^-`|~])[!-~]*|-gtm-[!-~]*[!-,.^-`|~][!-~]*|-envoy-[!-~]*[!-,.^-`|~][!-~]*|(?:[!-,.^-`|~]forwarded[!-.^-`|~]for|-forwarded[!-,.^-`|~]for)|(?:[!-,.^-`|~]forwarded[!-.^-`|~]proto|-forwarded[!-,.^-`|~]proto)|(?:[!-,.^-`|~]forwarded[!-.^-`|~]client[!-.^-`|~]cert|-forwarded(?:[!-,.^-`|~]client[!-.^-`|~]cert|-client[!-,.^-`|~]cert))|(?:[!-,.^-`|~]request[!-.^-`|~]id|-request[!-,.^-`|~]id))
                - remove: x-envoy-external-address
    outbound:
      name: outbound
      virtual_hosts:
      - domains:
        - '*'
        name: outbound
        request_body_buffer_limit: '1048576'
        routes:
        - match:
            prefix: /
          request_headers_to_remove:
          - x-gtm-original
          route:
            cluster: gateways
            retry_policy:
              host_selection_retry_max_attempts: '5'
              num_retries: 2
              retry_host_predicate:
              - name: envoy.retry_host_predicates.previous_hosts
                typed_config:
                  '@type': type.googleapis.com/envoy.extensions.retry.host.previous_hosts.v3.PreviousHostsPredicate
              retry_on: connect-failure,refused-stream,reset-before-request
            timeout: 0s
    outbound|shop/web|80:
      name: outbound|shop/web|80
      request_headers_to_add:
      - append_action: OVERWRITE_IF_EXISTS_OR_ADD
        header:
          key: x-gtm-original
          value: '%DOWNSTREAM_LOCAL_ADDRESS%/%REQ(:AUTHORITY)%'
      virtual_hosts:
      - domains:
        - '*'
        name: outbound|shop/web|80
        request_body_buffer_limit: '1048576'
        routes:
        - match:
            prefix: /
          route:
            cluster: gateways
            host_rewrite_literal: web.shop.global
            retry_policy:
              host_selection_retry_max_attempts: '5'
              num_retries: 2
              retry_host_predicate:
              - name: envoy.retry_host_predicates.previous_hosts
                typed_config:
                  '@type': type.googleapis.com/envoy.extensions.retry.host.previous_hosts.v3.PreviousHostsPredicate
              retry_on: connect-failure,refused-stream,reset-before-request
            timeout: 0s
    restore-host:
      name: restore-host
      virtual_hosts:
      - domains:
        - '*'
        name: restore-host
        request_body_buffer_limit: '1048576'
        routes:
        - match:
            headers:
            - name: x-gtm-original
              string_match:
                safe_regex:
                  regex: '[^/]+/[\w.:~%\[\]-]+'
            prefix: /
          route:
            cluster: direct
            host_rewrite: '%DYNAMIC_METADATA(gtm.caller:host)%'
            timeout: 0s
        - match:
            prefix: /
          route:
            cluster: direct
            timeout: 0s
  Secret:
    trust:own-gateways:
      name: trust:own-gateways
      validation_context:
        custom_validator_config:
          name: envoy.tls.cert_validator.spiffe
          typed_config:
            '@type': type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.SPIFFECertValidatorConfig
            trust_domains:
            - name: eu.test
              trust_bundle:
                inline_string: (bundle)
        match_typed_subject_alt_names:
        - matcher:
            exact: spiffe://eu.test/gtm/gateway/eu
          san_type: URI
    trust:workloads:local:
      name: trust:workloads:local
      validation_context:
        custom_validator_config:
          name: envoy.tls.cert_validator.spiffe
          typed_config:
            '@type': type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.SPIFFECertValidatorConfig
            trust_domains:
            - name: cluster.local
              trust_bundle:
                inline_string: '-----BEGIN CERTIFICATE-----

                  MIIBdTCCARugAwIBAgIUaShUeiHtojxdO9HijXHE8JHVhAYwCgYIKoZIzj0EAwIw

                  DzENMAsGA1UEAwwEbm9uZTAgFw0yNjEyMjYwNzIxMDBaGA8yMTI2MTIwMjA3MjEw

                  MFowDzENMAsGA1UEAwwEbm9uZTBZMBMGByqGSM49AgEGCCqGSM49AwEHA0IABOmT

                  9doWktpNbb6UXSP+r0RfDuNQW8GIEonpooQNA94T4qVi1NAU/wJdMwe0fjZAcgIN

                  DG26lgZS8+5aMY6NCK2jUzBRMB0GA1UdDgQWBBQNwJLGh6vffxMIWYn1O1HaXb0Z

                  RDAfBgNVHSMEGDAWgBQNwJLGh6vffxMIWYn1O1HaXb0ZRDAPBgNVHRMBAf8EBTAD

                  AQH/MAoGCCqGSM49BAMCA0gAMEUCIQCve1qhzWAs6LkuX7a91ulZGQzJZvU6Lwk/

                  InS/WV8EvQIgPerX2kerKcyo8Qpz6YlY9vBSG6oaZky9nkpwJ9YNz24=

                  -----END CERTIFICATE-----

                  '
            - name: eu.cluster.gtm.internal
              trust_bundle:
                inline_string: '-----BEGIN CERTIFICATE-----

                  MIIBqzCCAVKgAwIBAgIUGUG1jnhH7j1HFRurxeE1PUK+vTQwCgYIKoZIzj0EAwIw

                  HDEaMBgGA1UEAwwRZ3RtIHJvb3QgYzhhYmUzZTAwHhcNMjYxMjI1MjAzNjA0WhcN

                  MzYxMjIyMjA0MTA0WjAcMRowGAYDVQQDDBFndG0gcm9vdCBjOGFiZTNlMDBZMBMG

                  ByqGSM49AgEGCCqGSM49AwEHA0IABD9izu4+/kFZQQb2HYMH/ktYtlqhqJKYIyJQ

                  3BiaiqUTBW4Ufy5iE15aHIJk8T99eM7seCj4udtW/KXWUUUW9lqjcjBwMBIGA1Ud

                  EwEB/wQIMAYBAf8CAQEwDgYDVR0PAQH/BAQDAgEGMCsGA1UdEQQkMCKGIHNwaWZm

                  ZTovL2V1LmNsdXN0ZXIuZ3RtLmludGVybmFsMB0GA1UdDgQWBBSfspgRpf58Z/Ae

                  ZkFegWtskEiogDAKBggqhkjOPQQDAgNHADBEAiBM1K4L61rpeEWe8JmQ1e3iVFPu

                  hXSmEENW5jOMMTCTIAIgYQ5AFBKaIPueZyMdKiYAelByvl3C8+pG8WBtg0J8qcI=

                  -----END CERTIFICATE-----

                  '
    workload:certificate:
      name: workload:certificate
      tls_certificate:
        certificate_chain:
          inline_bytes: KGNoYWluKQ==
        private_key:
          inline_bytes: KGtleSk=
  TypedExtensionConfig:
    gtm.tcp/inbound-capture/unlisted|8081/76d6aade74cb/access:
      name: gtm.tcp/inbound-capture/unlisted|8081/76d6aade74cb/access
      typed_config:
        '@type': type.googleapis.com/envoy.extensions.filters.network.rbac.v3.RBAC
        matcher:
          on_no_match:
            action:
              name: unlisted port
              typed_config:
                '@type': type.googleapis.com/envoy.config.rbac.v3.Action
                name: unlisted port
        shadow_rules_stat_prefix: audit_
        stat_prefix: access.
    gtm.tcp/inbound-capture/unlisted|8081/76d6aade74cb/proxy:
      name: gtm.tcp/inbound-capture/unlisted|8081/76d6aade74cb/proxy
      typed_config:
        '@type': type.googleapis.com/envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy
        cluster: original-destination
        idle_timeout: 0s
        stat_prefix: inbound-capture
