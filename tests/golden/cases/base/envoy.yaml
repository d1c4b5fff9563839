Cluster:
  shop/web|egress:
    circuit_breakers:
      thresholds:
      - max_connections: 100000
        max_pending_requests: 100000
        max_requests: 100000
        max_retries: 100000
      - max_connections: 100000
        max_pending_requests: 100000
        max_requests: 100000
        max_retries: 100000
        priority: HIGH
        retry_budget:
          budget_percent:
            value: 20.0
          min_retry_concurrency: 4
    common_lb_config:
      healthy_panic_threshold:
        value: 1.0
      locality_weighted_lb_config: {}
      update_merge_window: 0s
    connect_timeout: 1s
    eds_cluster_config:
      eds_config:
        ads: {}
        resource_api_version: V3
    ignore_health_on_host_removal: true
    name: shop/web|egress
    outlier_detection:
      base_ejection_time: 1s
      consecutive_5xx: 3
      consecutive_local_origin_failure: 3
      enforcing_consecutive_5xx: 100
      enforcing_consecutive_gateway_failure: 0
      enforcing_consecutive_local_origin_failure: 100
      enforcing_failure_percentage: 0
      enforcing_local_origin_success_rate: 0
      enforcing_success_rate: 0
      interval: 0.500s
      max_ejection_percent: 100
      max_ejection_time: 30s
      split_external_local_origin_errors: true
      successful_active_health_check_uneject_host: true
    per_connection_buffer_limit_bytes: 65536
    transport_socket:
      name: envoy.transport_sockets.tls
      typed_config:
        '@type': type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext
        common_tls_context:
          validation_context:
            verify_certificate_hash:
            - '0000000000000000000000000000000000000000000000000000000000000000'
    transport_socket_matches:
    - match:
        gw: ap
      name: gw-ap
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
              name: trust:ap
              sds_config:
                ads: {}
                resource_api_version: V3
          max_session_keys: 0
          sni: ap.gateway.gtm.internal
    - match:
        gw: eu
      name: gw-eu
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
          sni: eu.gateway.gtm.internal
    - match:
        gw: us
      name: gw-us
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
          sni: us.gateway.gtm.internal
    - match:
        gw: '@local'
      name: plaintext
      transport_socket:
        name: envoy.transport_sockets.raw_buffer
        typed_config:
          '@type': type.googleapis.com/envoy.extensions.transport_sockets.raw_buffer.v3.RawBuffer
    type: EDS
    typed_extension_protocol_options:
      envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
        '@type': type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions
        common_http_protocol_options:
          idle_timeout: 1.500s
          max_headers_count: 1000
        explicit_http_config:
          http_protocol_options:
            enable_trailers: true
        outlier_detection:
          error_matcher:
            http_response_headers_match:
              headers:
              - name: x-gtm-unserved
                present_match: true
  shop/web|local:
    circuit_breakers:
      thresholds:
      - max_connections: 100000
        max_pending_requests: 100000
        max_requests: 100000
        max_retries: 100000
    common_lb_config:
      healthy_panic_threshold:
        value: 1.0
      locality_weighted_lb_config: {}
      update_merge_window: 0s
    connect_timeout: 1s
    eds_cluster_config:
      eds_config:
        ads: {}
        resource_api_version: V3
    ignore_health_on_host_removal: true
    name: shop/web|local
    outlier_detection:
      base_ejection_time: 1s
      consecutive_5xx: 3
      consecutive_local_origin_failure: 3
      enforcing_consecutive_5xx: 100
      enforcing_consecutive_gateway_failure: 0
      enforcing_consecutive_local_origin_failure: 100
      enforcing_failure_percentage: 0
      enforcing_local_origin_success_rate: 0
      enforcing_success_rate: 0
      interval: 0.500s
      max_ejection_percent: 100
      max_ejection_time: 30s
      split_external_local_origin_errors: true
      successful_active_health_check_uneject_host: true
    per_connection_buffer_limit_bytes: 65536
    type: EDS
    typed_extension_protocol_options:
      envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
        '@type': type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions
        common_http_protocol_options:
          idle_timeout: 1.500s
          max_headers_count: 1000
        explicit_http_config:
          http_protocol_options:
            enable_trailers: true
        outlier_detection:
          error_matcher:
            http_response_headers_match:
              headers:
              - name: x-gtm-unserved
                present_match: true
ClusterLoadAssignment:
  shop/web|egress:
    cluster_name: shop/web|egress
    endpoints:
    - load_balancing_weight: 100
      locality:
        region: eu
        zone: '@local'
      metadata:
        filter_metadata:
          gtm:
            reason: local
    - lb_endpoints:
      - endpoint:
          address:
            socket_address:
              address: 192.0.2.3
              port_value: 15443
          hostname: ap.gateway.gtm.internal
        load_balancing_weight: 1
        metadata:
          filter_metadata:
            envoy.transport_socket_match:
              gw: ap
            gtm:
              fallback: 1.0
              reason: fallback
      load_balancing_weight: 100
      locality:
        region: ap
        sub_zone: '@ap'
      priority: 1
    - lb_endpoints:
      - endpoint:
          address:
            socket_address:
              address: 192.0.2.2
              port_value: 15443
          hostname: us.gateway.gtm.internal
        load_balancing_weight: 1
        metadata:
          filter_metadata:
            envoy.transport_socket_match:
              gw: us
            gtm:
              fallback: 2.0
              reason: fallback
      load_balancing_weight: 100
      locality:
        region: us
        sub_zone: '@us'
      priority: 2
    policy:
      overprovisioning_factor: 100000
Listener:
  egress:
    address:
      socket_address:
        address: 0.0.0.0
        port_value: 0
    continue_on_listener_filters_timeout: true
    drain_type: MODIFY_ONLY
    filter_chains:
    - filters:
      - name: envoy.filters.network.http_connection_manager
        typed_config:
          '@type': type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
          common_http_protocol_options:
            max_headers_count: 500
          http2_protocol_options:
            allow_connect: true
            initial_connection_window_size: 1073741824
            initial_stream_window_size: 131072
          http_filters:
          - name: envoy.filters.http.health_check
            typed_config:
              '@type': type.googleapis.com/envoy.extensions.filters.http.health_check.v3.HealthCheck
              headers:
              - name: :path
                string_match:
                  exact: /.gtm/ready
              pass_through_mode: false
          - name: envoy.filters.http.cors
            typed_config:
              '@type': type.googleapis.com/envoy.extensions.filters.http.cors.v3.Cors
          - disabled: true
            name: gtm.jwt
            typed_config:
              '@type': type.googleapis.com/envoy.extensions.filters.http.jwt_authn.v3.JwtAuthentication
          - name: gtm.access.path
            typed_config:
              '@type': type.googleapis.com/envoy.extensions.filters.http.header_mutation.v3.HeaderMutation
          - name: gtm.access.foreseen
            typed_config:
              '@type': type.googleapis.com/envoy.extensions.filters.http.header_to_metadata.v3.Config
          - name: gtm.access
            typed_config:
              '@type': type.googleapis.com/envoy.extensions.filters.http.rbac.v3.RBAC
              shadow_rules_stat_prefix: audit_
          - name: envoy.filters.http.fault
            typed_config:
              '@type': type.googleapis.com/envoy.extensions.filters.http.fault.v3.HTTPFault
              abort:
                http_status: 503
                percentage: {}
              delay:
                fixed_delay: 1s
                percentage: {}
          - name: envoy.filters.http.local_ratelimit
            typed_config:
              '@type': type.googleapis.com/envoy.extensions.filters.http.local_ratelimit.v3.LocalRateLimit
              stat_prefix: limits
          - disabled: true
            name: gtm.wildcard_host
            typed_config:
              '@type': type.googleapis.com/envoy.extensions.filters.http.header_to_metadata.v3.Config
          - disabled: true
            name: gtm.wildcard_target
            typed_config:
              '@type': type.googleapis.com/envoy.extensions.filters.http.set_filter_state.v3.Config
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
          normalize_path: true
          preserve_external_request_id: true
          proxy_100_continue: true
          rds:
            config_source:
              ads: {}
              resource_api_version: V3
            route_config_name: egress
          server_header_transformation: PASS_THROUGH
          stat_prefix: egress
          strip_trailing_host_dot: true
          upgrade_configs:
          - upgrade_type: websocket
          - upgrade_type: spdy/3.1
          - upgrade_type: tcp
          - upgrade_type: derp
          - upgrade_type: tailscale-control-protocol
          use_remote_address: true
      transport_socket_connect_timeout: 5s
    listener_filters:
    - name: envoy.filters.listener.tls_inspector
      typed_config:
        '@type': type.googleapis.com/envoy.extensions.filters.listener.tls_inspector.v3.TlsInspector
    name: egress
    per_connection_buffer_limit_bytes: 65536
  ingress:
    address:
      socket_address:
        address: 0.0.0.0
        port_value: 0
    continue_on_listener_filters_timeout: true
    drain_type: MODIFY_ONLY
    filter_chains:
    - filter_chain_match:
        server_names:
        - eu.gateway.gtm.internal
      filters:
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
                  append_action: ADD_IF_ABSENT
                  header:
                    key: x-gtm-service
                    value: '%REQ(:AUTHORITY)%'
              - append:
                  append_action: OVERWRITE_IF_EXISTS_OR_ADD
                  header:
                    key: x-envoy-downstream-service-cluster
                    value: '%DOWNSTREAM_PEER_URI_SAN%'
          forward_client_cert_details: SANITIZE_SET
          http1_safe_max_connection_duration: true
          http2_protocol_options:
            allow_connect: true
            initial_connection_window_size: 1073741824
            initial_stream_window_size: 524288
            override_stream_error_on_invalid_http_message: true
          http_filters:
          - name: gtm.cut
            typed_config:
              '@type': type.googleapis.com/envoy.extensions.filters.http.fault.v3.HTTPFault
              abort:
                http_status: 503
                percentage: {}
              abort_http_status_runtime: gtm.cut.status
              abort_percent_runtime: gtm.cut.percent
          - name: envoy.filters.http.health_check
            typed_config:
              '@type': type.googleapis.com/envoy.extensions.filters.http.health_check.v3.HealthCheck
              headers:
              - name: :path
                string_match:
                  exact: /.gtm/ready
              pass_through_mode: false
          - name: envoy.filters.http.rbac
            typed_config:
              '@type': type.googleapis.com/envoy.extensions.filters.http.rbac.v3.RBAC
              matcher:
                matcher_tree:
                  exact_match_map:
                    map:
                      spiffe://ap.cluster.gtm.internal/gtm/gateway/ap:
                        action:
                          name: gateway
                          typed_config:
                            '@type': type.googleapis.com/envoy.config.rbac.v3.Action
                            name: gateway
                      spiffe://eu.cluster.gtm.internal/gtm/gateway/eu:
                        action:
                          name: gateway
                          typed_config:
                            '@type': type.googleapis.com/envoy.config.rbac.v3.Action
                            name: gateway
                      spiffe://us.cluster.gtm.internal/gtm/gateway/us:
                        action:
                          name: gateway
                          typed_config:
                            '@type': type.googleapis.com/envoy.config.rbac.v3.Action
                            name: gateway
                  input:
                    name: envoy.matching.inputs.uri_san
                    typed_config:
                      '@type': type.googleapis.com/envoy.extensions.matching.common_inputs.ssl.v3.UriSanInput
                on_no_match:
                  action:
                    name: nobody-else
                    typed_config:
                      '@type': type.googleapis.com/envoy.config.rbac.v3.Action
                      action: DENY
                      name: nobody-else
          - disabled: true
            name: gtm.jwt
            typed_config:
              '@type': type.googleapis.com/envoy.extensions.filters.http.jwt_authn.v3.JwtAuthentication
          - name: gtm.access
            typed_config:
              '@type': type.googleapis.com/envoy.extensions.filters.http.rbac.v3.RBAC
              shadow_rules_stat_prefix: audit_
          - name: envoy.filters.http.local_ratelimit
            typed_config:
              '@type': type.googleapis.com/envoy.extensions.filters.http.local_ratelimit.v3.LocalRateLimit
              stat_prefix: limits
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
            - filter:
                response_flag_filter:
                  flags:
                  - UH
                  - UF
                  - NC
                  - UO
                  - FI
              headers_to_add:
              - append_action: OVERWRITE_IF_EXISTS_OR_ADD
                header:
                  key: x-gtm-unserved
                  value: '1'
            - filter:
                response_flag_filter:
                  flags:
                  - UC
                  - UR
                  - LR
              headers_to_add:
              - append_action: OVERWRITE_IF_EXISTS_OR_ADD
                header:
                  key: x-gtm-reset
                  value: '1'
          max_request_headers_kb: 256
          normalize_path: true
          proxy_100_continue: true
          rds:
            config_source:
              ads: {}
              resource_api_version: V3
            route_config_name: ingress
          server_header_transformation: PASS_THROUGH
          set_current_client_cert_details:
            uri: true
          stat_prefix: ingress
          strip_trailing_host_dot: true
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
            - name: gateway:certificate
              sds_config:
                ads: {}
                resource_api_version: V3
            tls_params:
              tls_maximum_protocol_version: TLSv1_3
              tls_minimum_protocol_version: TLSv1_3
            validation_context_sds_secret_config:
              name: trust:ingress
              sds_config:
                ads: {}
                resource_api_version: V3
          disable_stateful_session_resumption: true
          disable_stateless_session_resumption: true
          require_client_certificate: true
      transport_socket_connect_timeout: 5s
    - filter_chain_match:
        server_names:
        - '*.tcp.gtm.internal'
      filters:
      - name: gtm.rbac
        typed_config:
          '@type': type.googleapis.com/envoy.extensions.filters.network.rbac.v3.RBAC
          matcher:
            matcher_tree:
              exact_match_map:
                map:
                  spiffe://ap.cluster.gtm.internal/gtm/gateway/ap:
                    action:
                      name: gateway
                      typed_config:
                        '@type': type.googleapis.com/envoy.config.rbac.v3.Action
                        name: gateway
                  spiffe://eu.cluster.gtm.internal/gtm/gateway/eu:
                    action:
                      name: gateway
                      typed_config:
                        '@type': type.googleapis.com/envoy.config.rbac.v3.Action
                        name: gateway
                  spiffe://us.cluster.gtm.internal/gtm/gateway/us:
                    action:
                      name: gateway
                      typed_config:
                        '@type': type.googleapis.com/envoy.config.rbac.v3.Action
                        name: gateway
              input:
                name: envoy.matching.inputs.uri_san
                typed_config:
                  '@type': type.googleapis.com/envoy.extensions.matching.common_inputs.ssl.v3.UriSanInput
            on_no_match:
              action:
                name: nobody-else
                typed_config:
                  '@type': type.googleapis.com/envoy.config.rbac.v3.Action
                  action: DENY
                  name: nobody-else
          stat_prefix: gateways.
      - name: gtm.set_filter_state
        typed_config:
          '@type': type.googleapis.com/envoy.extensions.filters.network.set_filter_state.v3.Config
          on_new_connection:
          - format_string:
              text_format_source:
                inline_string: '%REQUESTED_SERVER_NAME%|local'
            object_key: envoy.tcp_proxy.cluster
      - name: gtm.tcp_proxy
        typed_config:
          '@type': type.googleapis.com/envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy
          backoff_options:
            base_interval: 0.010s
            max_interval: 0.100s
          cluster: '-'
          max_connect_attempts: 12
          stat_prefix: arriving
      name: '*.tcp.gtm.internal'
      transport_socket:
        name: envoy.transport_sockets.tls
        typed_config:
          '@type': type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.DownstreamTlsContext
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
              name: trust:gateways
              sds_config:
                ads: {}
                resource_api_version: V3
          disable_stateful_session_resumption: true
          disable_stateless_session_resumption: true
          require_client_certificate: true
      transport_socket_connect_timeout: 5s
    listener_filters:
    - name: envoy.filters.listener.tls_inspector
      typed_config:
        '@type': type.googleapis.com/envoy.extensions.filters.listener.tls_inspector.v3.TlsInspector
    name: ingress
    per_connection_buffer_limit_bytes: 65536
  public:
    address:
      socket_address:
        address: 0.0.0.0
        port_value: 0
    continue_on_listener_filters_timeout: true
    drain_type: MODIFY_ONLY
    filter_chains:
    - filters:
      - name: envoy.filters.network.http_connection_manager
        typed_config:
          '@type': type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
          http2_protocol_options:
            allow_connect: true
            initial_connection_window_size: 1073741824
            initial_stream_window_size: 262144
          http_filters:
          - name: envoy.filters.http.health_check
            typed_config:
              '@type': type.googleapis.com/envoy.extensions.filters.http.health_check.v3.HealthCheck
              headers:
              - name: :path
                string_match:
                  exact: /.gtm/ready
              pass_through_mode: false
          - name: envoy.filters.http.ip_tagging
            typed_config:
              '@type': type.googleapis.com/envoy.extensions.filters.http.ip_tagging.v3.IPTagging
              ip_tag_header:
                header: x-gtm-clients
              ip_tags:
              - ip_list:
                - address_prefix: 203.0.113.0
                  prefix_len: 24
                ip_tag_name: us
          - name: envoy.filters.http.cors
            typed_config:
              '@type': type.googleapis.com/envoy.extensions.filters.http.cors.v3.Cors
          - disabled: true
            name: gtm.jwt
            typed_config:
              '@type': type.googleapis.com/envoy.extensions.filters.http.jwt_authn.v3.JwtAuthentication
          - name: gtm.access.path
            typed_config:
              '@type': type.googleapis.com/envoy.extensions.filters.http.header_mutation.v3.HeaderMutation
          - name: gtm.access.foreseen
            typed_config:
              '@type': type.googleapis.com/envoy.extensions.filters.http.header_to_metadata.v3.Config
          - name: gtm.access
            typed_config:
              '@type': type.googleapis.com/envoy.extensions.filters.http.rbac.v3.RBAC
              shadow_rules_stat_prefix: audit_
          - name: envoy.filters.http.fault
            typed_config:
              '@type': type.googleapis.com/envoy.extensions.filters.http.fault.v3.HTTPFault
              abort:
                http_status: 503
                percentage: {}
              delay:
                fixed_delay: 1s
                percentage: {}
          - name: envoy.filters.http.local_ratelimit
            typed_config:
              '@type': type.googleapis.com/envoy.extensions.filters.http.local_ratelimit.v3.LocalRateLimit
              stat_prefix: limits
          - name: envoy.filters.http.router
            typed_config:
              '@type': type.googleapis.com/envoy.extensions.filters.http.router.v3.Router
              suppress_envoy_headers: true
          http_protocol_options:
            accept_http_10: true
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
          normalize_path: true
          proxy_100_continue: true
          rds:
            config_source:
              ads: {}
              resource_api_version: V3
            route_config_name: public
          server_header_transformation: PASS_THROUGH
          stat_prefix: public
          strip_trailing_host_dot: true
          upgrade_configs:
          - upgrade_type: websocket
          use_remote_address: true
      transport_socket:
        name: envoy.transport_sockets.tls
        typed_config:
          '@type': type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.DownstreamTlsContext
          common_tls_context:
            alpn_protocols:
            - h2
            - http/1.1
            tls_certificate_sds_secret_configs:
            - name: public:certificate
              sds_config:
                ads: {}
                resource_api_version: V3
            tls_params:
              cipher_suites:
              - ECDHE-ECDSA-AES128-GCM-SHA256
              - ECDHE-RSA-AES128-GCM-SHA256
              - ECDHE-ECDSA-AES256-GCM-SHA384
              - ECDHE-RSA-AES256-GCM-SHA384
              - ECDHE-ECDSA-CHACHA20-POLY1305
              - ECDHE-RSA-CHACHA20-POLY1305
              tls_maximum_protocol_version: TLSv1_3
              tls_minimum_protocol_version: TLSv1_2
          disable_stateful_session_resumption: true
          disable_stateless_session_resumption: true
          require_client_certificate: false
      transport_socket_connect_timeout: 5s
    listener_filters:
    - name: envoy.filters.listener.tls_inspector
      typed_config:
        '@type': type.googleapis.com/envoy.extensions.filters.listener.tls_inspector.v3.TlsInspector
    name: public
    per_connection_buffer_limit_bytes: 65536
RouteConfiguration:
  egress:
    ignore_port_in_host_matching: true
    name: egress
    request_headers_to_add:
    - append_action: OVERWRITE_IF_EXISTS_OR_ADD
      header:
        key: x-gtm-source
        value: eu
    - append_action: OVERWRITE_IF_EXISTS_OR_ADD
      header:
        key: x-gtm-hops
        value: '%REQ(x-gtm-hops)%x'
    response_headers_to_add:
    - append_action: ADD_IF_ABSENT
      header:
        key: x-gtm-cluster
        value: eu
    validate_clusters: false
    virtual_hosts:
    - domains:
      - web.shop.global
      - web.shop.svc.clusterset.local
      - web.example.com
      name: shop/web
      request_body_buffer_limit: '1048576'
      response_headers_to_remove:
      - x-gtm-unserved
      - x-gtm-reset
      routes:
      - direct_response:
          body:
            inline_string: 'routing loop detected after 16 hops

              '
          status: 508
        match:
          headers:
          - name: x-gtm-hops
            string_match:
              contains: xxxxxxxxxxxxxxxx
          prefix: /
        name: loop
      - match:
          headers:
          - name: :method
            string_match:
              safe_regex:
                regex: GET|HEAD|OPTIONS
          prefix: /
        name: idempotent
        request_headers_to_remove:
        - x-gtm-service
        - x-gtm-subset
        route:
          cluster: shop/web|egress
          idle_timeout: 300s
          retry_policy:
            host_selection_retry_max_attempts: '5'
            num_retries: 3
            retriable_headers:
            - name: x-gtm-unserved
              present_match: true
            - name: x-gtm-reset
              present_match: true
            retry_back_off:
              base_interval: 0.025s
              max_interval: 0.250s
            retry_host_predicate:
            - name: envoy.retry_host_predicates.previous_hosts
              typed_config:
                '@type': type.googleapis.com/envoy.extensions.retry.host.previous_hosts.v3.PreviousHostsPredicate
            retry_on: connect-failure,refused-stream,reset-before-request,reset,retriable-headers
            retry_priority:
              name: envoy.retry_priorities.previous_priorities
              typed_config:
                '@type': type.googleapis.com/envoy.extensions.retry.priority.previous_priorities.v3.PreviousPrioritiesConfig
                update_frequency: 1
          timeout: 0s
      - match:
          prefix: /
        name: other
        request_headers_to_remove:
        - x-gtm-service
        - x-gtm-subset
        route:
          cluster: shop/web|egress
          idle_timeout: 300s
          retry_policy:
            host_selection_retry_max_attempts: '5'
            num_retries: 3
            retriable_headers:
            - name: x-gtm-unserved
              present_match: true
            retry_back_off:
              base_interval: 0.025s
              max_interval: 0.250s
            retry_host_predicate:
            - name: envoy.retry_host_predicates.previous_hosts
              typed_config:
                '@type': type.googleapis.com/envoy.extensions.retry.host.previous_hosts.v3.PreviousHostsPredicate
            retry_on: connect-failure,refused-stream,reset-before-request,retriable-headers
            retry_priority:
              name: envoy.retry_priorities.previous_priorities
              typed_config:
                '@type': type.googleapis.com/envoy.extensions.retry.priority.previous_priorities.v3.PreviousPrioritiesConfig
                update_frequency: 1
          timeout: 0s
  ingress:
    ignore_port_in_host_matching: true
    name: ingress
    request_headers_to_remove:
    - x-envoy-downstream-service-cluster
    response_headers_to_add:
    - append_action: OVERWRITE_IF_EXISTS_OR_ADD
      header:
        key: x-gtm-cluster
        value: eu
    typed_per_filter_config:
      envoy.filters.http.rbac:
        '@type': type.googleapis.com/envoy.extensions.filters.http.rbac.v3.RBACPerRoute
        rbac:
          matcher:
            matcher_tree:
              exact_match_map:
                map:
                  spiffe://ap.cluster.gtm.internal/gtm/gateway/ap:
                    action:
                      name: gateway
                      typed_config:
                        '@type': type.googleapis.com/envoy.config.rbac.v3.Action
                        name: gateway
                  spiffe://eu.cluster.gtm.internal/gtm/gateway/eu:
                    action:
                      name: gateway
                      typed_config:
                        '@type': type.googleapis.com/envoy.config.rbac.v3.Action
                        name: gateway
                  spiffe://us.cluster.gtm.internal/gtm/gateway/us:
                    action:
                      name: gateway
                      typed_config:
                        '@type': type.googleapis.com/envoy.config.rbac.v3.Action
                        name: gateway
              input:
                name: envoy.matching.inputs.uri_san
                typed_config:
                  '@type': type.googleapis.com/envoy.extensions.matching.common_inputs.ssl.v3.UriSanInput
            on_no_match:
              action:
                name: nobody-else
                typed_config:
                  '@type': type.googleapis.com/envoy.config.rbac.v3.Action
                  action: DENY
                  name: nobody-else
    validate_clusters: false
    vhost_header: x-gtm-service
    virtual_hosts:
    - domains:
      - web.shop.global
      - web.shop.svc.clusterset.local
      - web.example.com
      name: shop/web
      request_body_buffer_limit: '1048576'
      request_headers_to_remove:
      - x-gtm-service
      - x-gtm-subset
      response_headers_to_remove:
      - x-gtm-unserved
      - x-gtm-reset
      routes:
      - match:
          prefix: /
        name: local
        route:
          cluster: shop/web|local
          idle_timeout: 300s
          retry_policy:
            host_selection_retry_max_attempts: '5'
            num_retries: 2
            retry_back_off:
              base_interval: 0.005s
              max_interval: 0.050s
            retry_host_predicate:
            - name: envoy.retry_host_predicates.previous_hosts
              typed_config:
                '@type': type.googleapis.com/envoy.extensions.retry.host.previous_hosts.v3.PreviousHostsPredicate
            retry_on: connect-failure,refused-stream,reset-before-request
          timeout: 0s
  public:
    ignore_port_in_host_matching: true
    name: public
    request_headers_to_add:
    - append_action: OVERWRITE_IF_EXISTS_OR_ADD
      header:
        key: x-gtm-source
        value: eu
    - append_action: OVERWRITE_IF_EXISTS_OR_ADD
      header:
        key: x-gtm-hops
        value: '%REQ(x-gtm-hops)%x'
    request_headers_to_remove:
    - x-gtm-clients
    response_headers_to_add:
    - append_action: ADD_IF_ABSENT
      header:
        key: x-gtm-cluster
        value: eu
    validate_clusters: false
    virtual_hosts:
    - domains:
      - web.example.com
      name: shop/web
      request_body_buffer_limit: '1048576'
      response_headers_to_remove:
      - x-gtm-unserved
      - x-gtm-reset
      routes:
      - direct_response:
          body:
            inline_string: 'routing loop detected after 4 hops

              '
          status: 508
        match:
          headers:
          - name: x-gtm-hops
            string_match:
              contains: xxxx
          prefix: /
        name: loop
      - match:
          headers:
          - name: :method
            string_match:
              safe_regex:
                regex: GET|HEAD|OPTIONS
          prefix: /
        name: idempotent
        request_headers_to_remove:
        - x-gtm-service
        - x-gtm-subset
        route:
          cluster: shop/web|egress
          idle_timeout: 300s
          retry_policy:
            host_selection_retry_max_attempts: '5'
            num_retries: 3
            retriable_headers:
            - name: x-gtm-unserved
              present_match: true
            - name: x-gtm-reset
              present_match: true
            retry_back_off:
              base_interval: 0.025s
              max_interval: 0.250s
            retry_host_predicate:
            - name: envoy.retry_host_predicates.previous_hosts
              typed_config:
                '@type': type.googleapis.com/envoy.extensions.retry.host.previous_hosts.v3.PreviousHostsPredicate
            retry_on: connect-failure,refused-stream,reset-before-request,reset,retriable-headers
            retry_priority:
              name: envoy.retry_priorities.previous_priorities
              typed_config:
                '@type': type.googleapis.com/envoy.extensions.retry.priority.previous_priorities.v3.PreviousPrioritiesConfig
                update_frequency: 1
          timeout: 0s
      - match:
          prefix: /
        name: other
        request_headers_to_remove:
        - x-gtm-service
        - x-gtm-subset
        route:
          cluster: shop/web|egress
          idle_timeout: 300s
          retry_policy:
            host_selection_retry_max_attempts: '5'
            num_retries: 3
            retriable_headers:
            - name: x-gtm-unserved
              present_match: true
            retry_back_off:
              base_interval: 0.025s
              max_interval: 0.250s
            retry_host_predicate:
            - name: envoy.retry_host_predicates.previous_hosts
              typed_config:
                '@type': type.googleapis.com/envoy.extensions.retry.host.previous_hosts.v3.PreviousHostsPredicate
            retry_on: connect-failure,refused-stream,reset-before-request,retriable-headers
            retry_priority:
              name: envoy.retry_priorities.previous_priorities
              typed_config:
                '@type': type.googleapis.com/envoy.extensions.retry.priority.previous_priorities.v3.PreviousPrioritiesConfig
                update_frequency: 1
          timeout: 0s
      virtual_clusters:
      - headers:
        - name: x-gtm-clients
          string_match:
            exact: us
        name: us|clients
      - headers:
        - name: :method
          present_match: true
        name: eu|clients
Secret:
  trust:ap:
    name: trust:ap
    validation_context:
      custom_validator_config:
        name: envoy.tls.cert_validator.spiffe
        typed_config:
          '@type': type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.SPIFFECertValidatorConfig
          trust_domains:
          - name: ap.cluster.gtm.internal
            trust_bundle:
              inline_string: '-----BEGIN CERTIFICATE-----

                MIIBrDCCAVKgAwIBAgIUP1dl1zttFskbqa2qcEGqM4eKH5gwCgYIKoZIzj0EAwIw

                HDEaMBgGA1UEAwwRZ3RtIHJvb3QgYTgwOTIwZjkwHhcNMjYxMjI1MjAzNjA0WhcN

                MzYxMjIyMjA0MTA0WjAcMRowGAYDVQQDDBFndG0gcm9vdCBhODA5MjBmOTBZMBMG

                ByqGSM49AgEGCCqGSM49AwEHA0IABEeuECLFk7G+6Ru67gOLdKU27uehV+J4cIF1

                9LOUFKARoJQylNQSNDAthEfAMQQCKn/JbYh5lOG7DkWOjEGff6ejcjBwMBIGA1Ud

                EwEB/wQIMAYBAf8CAQEwDgYDVR0PAQH/BAQDAgEGMCsGA1UdEQQkMCKGIHNwaWZm

                ZTovL2FwLmNsdXN0ZXIuZ3RtLmludGVybmFsMB0GA1UdDgQWBBQgI6CR6At6D4xS

                cvI4pnuomPjRFjAKBggqhkjOPQQDAgNIADBFAiEA9wK1L7Ayy0Ud6Z4lMR4FC0WJ

                GbRBBl3kfmBunJQRzmICIHLqUlmlhKlPIEBRits1UYyJHqjldgPZvwA3ycwFuF5R

                -----END CERTIFICATE-----

                '
      match_typed_subject_alt_names:
      - matcher:
          exact: spiffe://ap.cluster.gtm.internal/gtm/gateway/ap
        san_type: URI
  trust:eu:
    name: trust:eu
    validation_context:
      custom_validator_config:
        name: envoy.tls.cert_validator.spiffe
        typed_config:
          '@type': type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.SPIFFECertValidatorConfig
          trust_domains:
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
      match_typed_subject_alt_names:
      - matcher:
          exact: spiffe://eu.cluster.gtm.internal/gtm/gateway/eu
        san_type: URI
  trust:gateways:
    name: trust:gateways
    validation_context:
      custom_validator_config:
        name: envoy.tls.cert_validator.spiffe
        typed_config:
          '@type': type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.SPIFFECertValidatorConfig
          trust_domains:
          - name: ap.cluster.gtm.internal
            trust_bundle:
              inline_string: '-----BEGIN CERTIFICATE-----

                MIIBrDCCAVKgAwIBAgIUP1dl1zttFskbqa2qcEGqM4eKH5gwCgYIKoZIzj0EAwIw

                HDEaMBgGA1UEAwwRZ3RtIHJvb3QgYTgwOTIwZjkwHhcNMjYxMjI1MjAzNjA0WhcN

                MzYxMjIyMjA0MTA0WjAcMRowGAYDVQQDDBFndG0gcm9vdCBhODA5MjBmOTBZMBMG

                ByqGSM49AgEGCCqGSM49AwEHA0IABEeuECLFk7G+6Ru67gOLdKU27uehV+J4cIF1

                9LOUFKARoJQylNQSNDAthEfAMQQCKn/JbYh5lOG7DkWOjEGff6ejcjBwMBIGA1Ud

                EwEB/wQIMAYBAf8CAQEwDgYDVR0PAQH/BAQDAgEGMCsGA1UdEQQkMCKGIHNwaWZm

                ZTovL2FwLmNsdXN0ZXIuZ3RtLmludGVybmFsMB0GA1UdDgQWBBQgI6CR6At6D4xS

                cvI4pnuomPjRFjAKBggqhkjOPQQDAgNIADBFAiEA9wK1L7Ayy0Ud6Z4lMR4FC0WJ

                GbRBBl3kfmBunJQRzmICIHLqUlmlhKlPIEBRits1UYyJHqjldgPZvwA3ycwFuF5R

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
          - name: us.cluster.gtm.internal
            trust_bundle:
              inline_string: '-----BEGIN CERTIFICATE-----

                MIIBqzCCAVKgAwIBAgIUd22rxLnfFltdn9OSiw1ofB5O1UMwCgYIKoZIzj0EAwIw

                HDEaMBgGA1UEAwwRZ3RtIHJvb3QgNmJmZDU4MDcwHhcNMjYxMjI1MjAzNjA0WhcN

                MzYxMjIyMjA0MTA0WjAcMRowGAYDVQQDDBFndG0gcm9vdCA2YmZkNTgwNzBZMBMG

                ByqGSM49AgEGCCqGSM49AwEHA0IABDixFUjwo0ytbCUQNaJk1/dKsx8iHUbaTwMT

                w2Kn5Ygd2l4PWRluZNYArQDOsQRlSJxVsq7hGC5GPc3S6bEgwEqjcjBwMBIGA1Ud

                EwEB/wQIMAYBAf8CAQEwDgYDVR0PAQH/BAQDAgEGMCsGA1UdEQQkMCKGIHNwaWZm

                ZTovL3VzLmNsdXN0ZXIuZ3RtLmludGVybmFsMB0GA1UdDgQWBBSiTx3B73DdsOOw

                wEjZlyDu90ElLjAKBggqhkjOPQQDAgNHADBEAiBLk+tfNdrhCCutZnsEMEUXTExL

                1+KRXH+fb2dRLSWZ+AIgDcuKnf0hQue8D+z8Q68CmcuurnjpxBKr9Hl2g/9Wq80=

                -----END CERTIFICATE-----

                '
      match_typed_subject_alt_names:
      - matcher:
          exact: spiffe://ap.cluster.gtm.internal/gtm/gateway/ap
        san_type: URI
      - matcher:
          exact: spiffe://eu.cluster.gtm.internal/gtm/gateway/eu
        san_type: URI
      - matcher:
          exact: spiffe://us.cluster.gtm.internal/gtm/gateway/us
        san_type: URI
  trust:ingress:
    name: trust:ingress
    validation_context:
      custom_validator_config:
        name: envoy.tls.cert_validator.spiffe
        typed_config:
          '@type': type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.SPIFFECertValidatorConfig
          trust_domains:
          - name: ap.cluster.gtm.internal
            trust_bundle:
              inline_string: '-----BEGIN CERTIFICATE-----

                MIIBrDCCAVKgAwIBAgIUP1dl1zttFskbqa2qcEGqM4eKH5gwCgYIKoZIzj0EAwIw

                HDEaMBgGA1UEAwwRZ3RtIHJvb3QgYTgwOTIwZjkwHhcNMjYxMjI1MjAzNjA0WhcN

                MzYxMjIyMjA0MTA0WjAcMRowGAYDVQQDDBFndG0gcm9vdCBhODA5MjBmOTBZMBMG

                ByqGSM49AgEGCCqGSM49AwEHA0IABEeuECLFk7G+6Ru67gOLdKU27uehV+J4cIF1

                9LOUFKARoJQylNQSNDAthEfAMQQCKn/JbYh5lOG7DkWOjEGff6ejcjBwMBIGA1Ud

                EwEB/wQIMAYBAf8CAQEwDgYDVR0PAQH/BAQDAgEGMCsGA1UdEQQkMCKGIHNwaWZm

                ZTovL2FwLmNsdXN0ZXIuZ3RtLmludGVybmFsMB0GA1UdDgQWBBQgI6CR6At6D4xS

                cvI4pnuomPjRFjAKBggqhkjOPQQDAgNIADBFAiEA9wK1L7Ayy0Ud6Z4lMR4FC0WJ

                GbRBBl3kfmBunJQRzmICIHLqUlmlhKlPIEBRits1UYyJHqjldgPZvwA3ycwFuF5R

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
          - name: us.cluster.gtm.internal
            trust_bundle:
              inline_string: '-----BEGIN CERTIFICATE-----

                MIIBqzCCAVKgAwIBAgIUd22rxLnfFltdn9OSiw1ofB5O1UMwCgYIKoZIzj0EAwIw

                HDEaMBgGA1UEAwwRZ3RtIHJvb3QgNmJmZDU4MDcwHhcNMjYxMjI1MjAzNjA0WhcN

                MzYxMjIyMjA0MTA0WjAcMRowGAYDVQQDDBFndG0gcm9vdCA2YmZkNTgwNzBZMBMG

                ByqGSM49AgEGCCqGSM49AwEHA0IABDixFUjwo0ytbCUQNaJk1/dKsx8iHUbaTwMT

                w2Kn5Ygd2l4PWRluZNYArQDOsQRlSJxVsq7hGC5GPc3S6bEgwEqjcjBwMBIGA1Ud

                EwEB/wQIMAYBAf8CAQEwDgYDVR0PAQH/BAQDAgEGMCsGA1UdEQQkMCKGIHNwaWZm

                ZTovL3VzLmNsdXN0ZXIuZ3RtLmludGVybmFsMB0GA1UdDgQWBBSiTx3B73DdsOOw

                wEjZlyDu90ElLjAKBggqhkjOPQQDAgNHADBEAiBLk+tfNdrhCCutZnsEMEUXTExL

                1+KRXH+fb2dRLSWZ+AIgDcuKnf0hQue8D+z8Q68CmcuurnjpxBKr9Hl2g/9Wq80=

                -----END CERTIFICATE-----

                '
  trust:us:
    name: trust:us
    validation_context:
      custom_validator_config:
        name: envoy.tls.cert_validator.spiffe
        typed_config:
          '@type': type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.SPIFFECertValidatorConfig
          trust_domains:
          - name: us.cluster.gtm.internal
            trust_bundle:
              inline_string: '-----BEGIN CERTIFICATE-----

                MIIBqzCCAVKgAwIBAgIUd22rxLnfFltdn9OSiw1ofB5O1UMwCgYIKoZIzj0EAwIw

                HDEaMBgGA1UEAwwRZ3RtIHJvb3QgNmJmZDU4MDcwHhcNMjYxMjI1MjAzNjA0WhcN

                MzYxMjIyMjA0MTA0WjAcMRowGAYDVQQDDBFndG0gcm9vdCA2YmZkNTgwNzBZMBMG

                ByqGSM49AgEGCCqGSM49AwEHA0IABDixFUjwo0ytbCUQNaJk1/dKsx8iHUbaTwMT

                w2Kn5Ygd2l4PWRluZNYArQDOsQRlSJxVsq7hGC5GPc3S6bEgwEqjcjBwMBIGA1Ud

                EwEB/wQIMAYBAf8CAQEwDgYDVR0PAQH/BAQDAgEGMCsGA1UdEQQkMCKGIHNwaWZm

                ZTovL3VzLmNsdXN0ZXIuZ3RtLmludGVybmFsMB0GA1UdDgQWBBSiTx3B73DdsOOw

                wEjZlyDu90ElLjAKBggqhkjOPQQDAgNHADBEAiBLk+tfNdrhCCutZnsEMEUXTExL

                1+KRXH+fb2dRLSWZ+AIgDcuKnf0hQue8D+z8Q68CmcuurnjpxBKr9Hl2g/9Wq80=

                -----END CERTIFICATE-----

                '
      match_typed_subject_alt_names:
      - matcher:
          exact: spiffe://us.cluster.gtm.internal/gtm/gateway/us
        san_type: URI
