Sidecar shop/web:
  Cluster:
    inbound|9080:
      circuit_breakers:
        thresholds:
        - max_connections: 100000
          max_pending_requests: 100000
          max_requests: 100000
          max_retries: 100000
      connect_timeout: 2s
      load_assignment:
        cluster_name: inbound|9080
        endpoints:
        - lb_endpoints:
          - endpoint:
              address:
                socket_address:
                  address: 127.0.0.1
                  port_value: 8080
      name: inbound|9080
      per_connection_buffer_limit_bytes: 65536
      typed_extension_protocol_options:
        envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
          '@type': type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions
          common_http_protocol_options:
            idle_timeout: 1.500s
            max_connection_duration: 3600s
            max_headers_count: 1000
          explicit_http_config:
            http_protocol_options:
              enable_trailers: true
    inbound|9090:
      circuit_breakers:
        thresholds:
        - max_connections: 100000
          max_pending_requests: 100000
          max_requests: 100000
          max_retries: 100000
      connect_timeout: 2s
      load_assignment:
        cluster_name: inbound|9090
        endpoints:
        - lb_endpoints:
          - endpoint:
              address:
                socket_address:
                  address: ::1
                  port_value: 8090
      name: inbound|9090
      per_connection_buffer_limit_bytes: 65536
  Listener:
    inbound|9080:
      address:
        socket_address:
          address: 0.0.0.0
          port_value: 9080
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
              route_config_name: inbound|9080
            server_header_transformation: PASS_THROUGH
            set_current_client_cert_details:
              uri: true
            stat_prefix: inbound|9080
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
      name: inbound|9080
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
    inbound|9090:
      address:
        socket_address:
          address: 0.0.0.0
          port_value: 9090
      filter_chains:
      - filter_chain_match:
          source_prefix_ranges:
          - address_prefix: 10.0.0.0
            prefix_len: 8
        filters:
        - name: gtm.drop
          typed_config:
            '@type': type.googleapis.com/envoy.extensions.filters.network.set_filter_state.v3.Config
            on_new_connection:
            - format_string:
                text_format_source:
                  inline_string: '-'
              object_key: envoy.tcp_proxy.cluster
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
          name: gtm.tcp/inbound|9090//81b24f0f0d44/access
        - name: gtm.admission
          typed_config:
            '@type': type.googleapis.com/envoy.extensions.filters.network.rbac.v3.RBAC
            matcher:
              on_no_match:
                action:
                  name: nothing-fits
                  typed_config:
                    '@type': type.googleapis.com/envoy.config.rbac.v3.Action
                    action: DENY
                    name: nothing-fits
            shadow_rules_stat_prefix: audit_
            stat_prefix: admission.
        - config_discovery:
            apply_default_config_without_warming: true
            config_source:
              ads: {}
              resource_api_version: V3
            default_config:
              '@type': type.googleapis.com/envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy
              cluster: inbound|9090
              idle_timeout: 0s
              max_connect_attempts: 1
              max_early_data_bytes: 0
              stat_prefix: unconfigured
              upstream_connect_mode: ON_DOWNSTREAM_TLS_HANDSHAKE
            type_urls:
            - type.googleapis.com/envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy
          name: gtm.tcp/inbound|9090//81b24f0f0d44/proxy
        name: 9113508e14fd
        transport_socket:
          name: envoy.transport_sockets.tls
          typed_config:
            '@type': type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.DownstreamTlsContext
            common_tls_context:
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
      - filter_chain_match:
          source_prefix_ranges:
          - address_prefix: 127.0.0.0
            prefix_len: 8
        filters:
        - name: gtm.drop
          typed_config:
            '@type': type.googleapis.com/envoy.extensions.filters.network.set_filter_state.v3.Config
            on_new_connection:
            - format_string:
                text_format_source:
                  inline_string: '-'
              object_key: envoy.tcp_proxy.cluster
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
          name: gtm.tcp/inbound|9090//81b24f0f0d44/access
        - name: gtm.admission
          typed_config:
            '@type': type.googleapis.com/envoy.extensions.filters.network.rbac.v3.RBAC
            matcher:
              on_no_match:
                action:
                  name: nothing-fits
                  typed_config:
                    '@type': type.googleapis.com/envoy.config.rbac.v3.Action
                    action: DENY
                    name: nothing-fits
            shadow_rules_stat_prefix: audit_
            stat_prefix: admission.
        - config_discovery:
            apply_default_config_without_warming: true
            config_source:
              ads: {}
              resource_api_version: V3
            default_config:
              '@type': type.googleapis.com/envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy
              cluster: inbound|9090
              idle_timeout: 0s
              max_connect_attempts: 1
              max_early_data_bytes: 0
              stat_prefix: unconfigured
              upstream_connect_mode: ON_DOWNSTREAM_TLS_HANDSHAKE
            type_urls:
            - type.googleapis.com/envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy
          name: gtm.tcp/inbound|9090//81b24f0f0d44/proxy
        name: 79d47fc1745c
        transport_socket:
          name: envoy.transport_sockets.tls
          typed_config:
            '@type': type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.DownstreamTlsContext
            common_tls_context:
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
      - filter_chain_match:
          source_prefix_ranges:
          - address_prefix: 172.16.0.0
            prefix_len: 12
        filters:
        - name: gtm.drop
          typed_config:
            '@type': type.googleapis.com/envoy.extensions.filters.network.set_filter_state.v3.Config
            on_new_connection:
            - format_string:
                text_format_source:
                  inline_string: '-'
              object_key: envoy.tcp_proxy.cluster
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
          name: gtm.tcp/inbound|9090//81b24f0f0d44/access
        - name: gtm.admission
          typed_config:
            '@type': type.googleapis.com/envoy.extensions.filters.network.rbac.v3.RBAC
            matcher:
              on_no_match:
                action:
                  name: nothing-fits
                  typed_config:
                    '@type': type.googleapis.com/envoy.config.rbac.v3.Action
                    action: DENY
                    name: nothing-fits
            shadow_rules_stat_prefix: audit_
            stat_prefix: admission.
        - config_discovery:
            apply_default_config_without_warming: true
            config_source:
              ads: {}
              resource_api_version: V3
            default_config:
              '@type': type.googleapis.com/envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy
              cluster: inbound|9090
              idle_timeout: 0s
              max_connect_attempts: 1
              max_early_data_bytes: 0
              stat_prefix: unconfigured
              upstream_connect_mode: ON_DOWNSTREAM_TLS_HANDSHAKE
            type_urls:
            - type.googleapis.com/envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy
          name: gtm.tcp/inbound|9090//81b24f0f0d44/proxy
        name: 70aae7701f71
        transport_socket:
          name: envoy.transport_sockets.tls
          typed_config:
            '@type': type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.DownstreamTlsContext
            common_tls_context:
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
      - filter_chain_match:
          source_prefix_ranges:
          - address_prefix: 192.168.0.0
            prefix_len: 16
        filters:
        - name: gtm.drop
          typed_config:
            '@type': type.googleapis.com/envoy.extensions.filters.network.set_filter_state.v3.Config
            on_new_connection:
            - format_string:
                text_format_source:
                  inline_string: '-'
              object_key: envoy.tcp_proxy.cluster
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
          name: gtm.tcp/inbound|9090//81b24f0f0d44/access
        - name: gtm.admission
          typed_config:
            '@type': type.googleapis.com/envoy.extensions.filters.network.rbac.v3.RBAC
            matcher:
              on_no_match:
                action:
                  name: nothing-fits
                  typed_config:
                    '@type': type.googleapis.com/envoy.config.rbac.v3.Action
                    action: DENY
                    name: nothing-fits
            shadow_rules_stat_prefix: audit_
            stat_prefix: admission.
        - config_discovery:
            apply_default_config_without_warming: true
            config_source:
              ads: {}
              resource_api_version: V3
            default_config:
              '@type': type.googleapis.com/envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy
              cluster: inbound|9090
              idle_timeout: 0s
              max_connect_attempts: 1
              max_early_data_bytes: 0
              stat_prefix: unconfigured
              upstream_connect_mode: ON_DOWNSTREAM_TLS_HANDSHAKE
            type_urls:
            - type.googleapis.com/envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy
          name: gtm.tcp/inbound|9090//81b24f0f0d44/proxy
        name: 303bc8a4fb94
        transport_socket:
          name: envoy.transport_sockets.tls
          typed_config:
            '@type': type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.DownstreamTlsContext
            common_tls_context:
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
      - filter_chain_match:
          source_prefix_ranges:
          - address_prefix: 0.0.0.0
            prefix_len: 0
        filters:
        - name: gtm.drop
          typed_config:
            '@type': type.googleapis.com/envoy.extensions.filters.network.set_filter_state.v3.Config
            on_new_connection:
            - format_string:
                text_format_source:
                  inline_string: '-'
              object_key: envoy.tcp_proxy.cluster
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
          name: gtm.tcp/inbound|9090//81b24f0f0d44/access
        - name: gtm.admission
          typed_config:
            '@type': type.googleapis.com/envoy.extensions.filters.network.rbac.v3.RBAC
            matcher:
              on_no_match:
                action:
                  name: nothing-fits
                  typed_config:
                    '@type': type.googleapis.com/envoy.config.rbac.v3.Action
                    action: DENY
                    name: nothing-fits
            shadow_rules_stat_prefix: audit_
            stat_prefix: admission.
        - config_discovery:
            apply_default_config_without_warming: true
            config_source:
              ads: {}
              resource_api_version: V3
            default_config:
              '@type': type.googleapis.com/envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy
              cluster: inbound|9090
              idle_timeout: 0s
              max_connect_attempts: 1
              max_early_data_bytes: 0
              stat_prefix: unconfigured
              upstream_connect_mode: ON_DOWNSTREAM_TLS_HANDSHAKE
            type_urls:
            - type.googleapis.com/envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy
          name: gtm.tcp/inbound|9090//81b24f0f0d44/proxy
        name: 6c6bac2e4550
        transport_socket:
          name: envoy.transport_sockets.tls
          typed_config:
            '@type': type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.DownstreamTlsContext
            common_tls_context:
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
      - filter_chain_match:
          source_prefix_ranges:
          - address_prefix: '::'
            prefix_len: 0
        filters:
        - name: gtm.drop
          typed_config:
            '@type': type.googleapis.com/envoy.extensions.filters.network.set_filter_state.v3.Config
            on_new_connection:
            - format_string:
                text_format_source:
                  inline_string: '-'
              object_key: envoy.tcp_proxy.cluster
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
          name: gtm.tcp/inbound|9090//81b24f0f0d44/access
        - name: gtm.admission
          typed_config:
            '@type': type.googleapis.com/envoy.extensions.filters.network.rbac.v3.RBAC
            matcher:
              on_no_match:
                action:
                  name: nothing-fits
                  typed_config:
                    '@type': type.googleapis.com/envoy.config.rbac.v3.Action
                    action: DENY
                    name: nothing-fits
            shadow_rules_stat_prefix: audit_
            stat_prefix: admission.
        - config_discovery:
            apply_default_config_without_warming: true
            config_source:
              ads: {}
              resource_api_version: V3
            default_config:
              '@type': type.googleapis.com/envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy
              cluster: inbound|9090
              idle_timeout: 0s
              max_connect_attempts: 1
              max_early_data_bytes: 0
              stat_prefix: unconfigured
              upstream_connect_mode: ON_DOWNSTREAM_TLS_HANDSHAKE
            type_urls:
            - type.googleapis.com/envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy
          name: gtm.tcp/inbound|9090//81b24f0f0d44/proxy
        name: 7e423a27393c
        transport_socket:
          name: envoy.transport_sockets.tls
          typed_config:
            '@type': type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.DownstreamTlsContext
            common_tls_context:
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
      name: inbound|9090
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
  RouteConfiguration:
    inbound|9080:
      name: inbound|9080
      virtual_hosts:
      - domains:
        - '*'
        name: inbound|9080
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
            cluster: inbound|9080
            timeout: 0s
          typed_per_filter_config:
            gtm.access:
              '@type': type.googleapis.com/envoy.extensions.filters.http.rbac.v3.RBACPerRoute
              rbac:
                matcher:
                  on_no_match:
                    action:
                      name: shop/closed
                      typed_config:
                        '@type': type.googleapis.com/envoy.config.rbac.v3.Action
                        action: DENY
                        name: shop/closed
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
            cluster: inbound|9080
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
                  on_no_match:
                    action:
                      name: shop/closed
                      typed_config:
                        '@type': type.googleapis.com/envoy.config.rbac.v3.Action
                        action: DENY
                        name: shop/closed
            gtm.direct_callers:
              '@type': type.googleapis.com/envoy.extensions.filters.http.header_mutation.v3.HeaderMutationPerRoute
              mutations:
                request_mutations:
                - remove_on_match:
                    key_matcher:
                      safe_regex:
                        regex: ^x(?:-gtm-(?:h(?:o(?:p(?:s[!-~][!-~]*|[^s][!-~]*)?|[^p][!-~]*)?|[^o][!-~]*)?|p(?:e(?:e(?:r[!-~][!-~]*|[^r][!-~]*)?|[^e][!-~]*)?|[^e][!-~]*)?|[^hp][!-~]*)?|(?:[!-,.^-`|~]gtm[!-.^-`|~]|-gtm[!-,.^-`|~])[!-~]*|(?:[!-,.^-`|~]envoy[!-.^-`|~]|-envoy[!-,.^-`|~])[!-~]*|-gtm-[!-~]*[!-,.^-`|~][!-~]*|-envoy-[!-~]*[!-,.^-`|~][!-~]*|(?:[!-,.^-`|~]forwarded[!-.^-`|~]for|-forwarded[!-,.^-`|~]for)|(?:[!-,.^-`|~]forwarded[!-.^-`|~]proto|-forwarded[!-,.^-`|~]proto)|(?:[!-,.^-`|~]forwarded[!-.^-`|~]client[!-.^-`|~]cert|-forwarded(?:[!-,.^-`|~]client[!-.^-`|~]cert|-client[!-,.^-`|~]cert))|(?:[!-,.^-`|~]request[!-.^-`|~]id|-request[!-,.^-`|~]id))
                - remove: x-envoy-external-address
  TypedExtensionConfig:
    gtm.tcp/inbound|9090//81b24f0f0d44/access:
      name: gtm.tcp/inbound|9090//81b24f0f0d44/access
      typed_config:
        '@type': type.googleapis.com/envoy.extensions.filters.network.rbac.v3.RBAC
        matcher:
          on_no_match:
            action:
              name: shop/closed
              typed_config:
                '@type': type.googleapis.com/envoy.config.rbac.v3.Action
                action: DENY
                name: shop/closed
        shadow_rules_stat_prefix: audit_
        stat_prefix: access.
    gtm.tcp/inbound|9090//81b24f0f0d44/proxy:
      name: gtm.tcp/inbound|9090//81b24f0f0d44/proxy
      typed_config:
        '@type': type.googleapis.com/envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy
        cluster: inbound|9090
        idle_timeout: 0s
        max_early_data_bytes: 0
        stat_prefix: inbound|9090
        upstream_connect_mode: ON_DOWNSTREAM_TLS_HANDSHAKE
