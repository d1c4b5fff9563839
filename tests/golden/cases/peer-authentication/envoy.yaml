Listener:
  ingress:
    filter_chains:
      '[1]':
        filter_chain_match:
          server_names: (removed)
          transport_protocol: raw_buffer
        filters:
          (order):
          - envoy.filters.network.http_connection_manager
          envoy.filters.network.http_connection_manager:
            name: envoy.filters.network.http_connection_manager
            typed_config:
              '@type': type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
              access_log:
              - filter:
                  or_filter:
                    filters:
                    - status_code_filter:
                        comparison:
                          op: GE
                          value:
                            default_value: 500
                    - and_filter:
                        filters:
                        - header_filter:
                            header:
                              name: content-type
                              string_match:
                                prefix: application/grpc
                        - grpc_status_filter:
                            exclude: true
                            statuses:
                            - OK
                        - extension_filter:
                            name: envoy.access_loggers.extension_filters.cel
                            typed_config:
                              '@type': type.googleapis.com/envoy.extensions.access_loggers.filters.cel.v3.ExpressionFilter
                              expression: ('grpc-status' in response.headers && response.headers['grpc-status']
                                in ['2', '4', '12', '13', '14', '15']) || ('grpc-status' in response.trailers &&
                                response.trailers['grpc-status'] in ['2', '4', '12', '13', '14', '15'])
                name: envoy.access_loggers.stats
                typed_config:
                  '@type': type.googleapis.com/envoy.extensions.access_loggers.stats.v3.Config
                  counters:
                  - stat:
                      name: errors_by_cause
                      tags:
                      - name: gtm_calls
                        value_format: :%UPSTREAM_CLUSTER_RAW%
                      - name: gtm_cause
                        value_format: '%CEL((response.code_details == ''wasm_fail_stream'') ? ''wasm'' : (response.code_details
                          in [''no_healthy_upstream'', ''cluster_not_found'']) ? ''no-upstream'' : (response.code_details.contains(''TLS_error'')
                          || (has(upstream.transport_failure_reason) && upstream.transport_failure_reason.contains(''TLS_error''))
                          || (''x-gtm-failure'' in response.headers && response.headers[''x-gtm-failure''].contains(''TLS_error'')))
                          ? ''tls'' : ((response.code_details.contains(''connection_termination'') || (''x-gtm-failure''
                          in response.headers && response.headers[''x-gtm-failure''].contains(''connection_termination'')))
                          && ((''x-gtm-partner-call'' in request.headers && has(xds.cluster_name) && xds.cluster_name.endsWith(''|partner''))
                          || !(xds.upstream_host_metadata.filter_metadata[''envoy.transport_socket_match''][''gw'']
                          == ''@local''))) ? ''closed'' : (((true && response.code_details.contains(''upstream_reset_before_response_started'')
                          && !response.code_details.contains(''overflow'')) || (''x-gtm-failure'' in response.headers
                          && response.headers[''x-gtm-failure''].contains(''upstream_reset_before_response_started'')
                          && !response.headers[''x-gtm-failure''].contains(''overflow''))) && (''x-gtm-partner-call''
                          in request.headers && has(xds.cluster_name) && xds.cluster_name.endsWith(''|partner'')
                          || !(xds.upstream_host_metadata.filter_metadata[''envoy.transport_socket_match''][''gw'']
                          == ''@local''))) ? ''connection'' : (''x-gtm-partner-call'' in request.headers && has(xds.cluster_name)
                          && xds.cluster_name.endsWith(''|partner'') && response.code_details.endsWith(''_timeout''))
                          ? ''timeout'' : (''x-gtm-partner-call'' in request.headers && has(xds.cluster_name) &&
                          xds.cluster_name.endsWith(''|partner'') && response.code_details == ''via_upstream'' &&
                          !(''x-gtm-failure'' in response.headers)) ? ''response'' : ''other'')%'
                    value_fixed: '1'
                  stat_prefix: gtm_attempts
              - name: envoy.access_loggers.stats
                typed_config:
                  '@type': type.googleapis.com/envoy.extensions.access_loggers.stats.v3.Config
                  counters:
                  - stat:
                      name: errors_of_calls
                      tags:
                      - name: gtm_calls
                        value_format: :%UPSTREAM_CLUSTER_RAW%
                    value_fixed: '1'
                  stat_prefix: gtm_attempts
              - filter:
                  and_filter:
                    filters:
                    - or_filter:
                        filters:
                        - status_code_filter:
                            comparison:
                              value:
                                default_value: 403
                        - and_filter:
                            filters:
                            - header_filter:
                                header:
                                  name: content-type
                                  string_match:
                                    prefix: application/grpc
                            - grpc_status_filter:
                                exclude: true
                                statuses:
                                - OK
                            - extension_filter:
                                name: envoy.access_loggers.extension_filters.cel
                                typed_config:
                                  '@type': type.googleapis.com/envoy.extensions.access_loggers.filters.cel.v3.ExpressionFilter
                                  expression: ('grpc-status' in response.headers && response.headers['grpc-status']
                                    != '0') || ('grpc-status' in response.trailers && response.trailers['grpc-status']
                                    != '0')
                    - extension_filter:
                        name: envoy.access_loggers.extension_filters.cel
                        typed_config:
                          '@type': type.googleapis.com/envoy.extensions.access_loggers.filters.cel.v3.ExpressionFilter
                          expression: response.code_details in ['rbac_access_denied_matched_policy[nobody-else]',
                            'rbac_access_denied_matched_policy[none]']
                name: envoy.access_loggers.stats
                typed_config:
                  '@type': type.googleapis.com/envoy.extensions.access_loggers.stats.v3.Config
                  counters:
                  - stat:
                      name: errors_of_ingress
                      tags:
                      - name: gtm_caller_kind
                        value_format: plaintext
                      - name: gtm_closed_host
                        value_format: '%CEL(xds.virtual_host_name)%'
                    value_fixed: '1'
                  stat_prefix: gtm_attempts
              common_http_protocol_options:
                max_headers_count: 500
              early_header_mutation_extensions:
              - name: gtm.vouched_headers
                typed_config:
                  '@type': type.googleapis.com/envoy.extensions.http.early_header_mutation.header_mutation.v3.HeaderMutation
                  mutations:
                  - remove_on_match:
                      key_matcher:
                        safe_regex:
                          regex: ^x(?:-gtm-[!-~]*|(?:[!-,.^-`|~]gtm[!-.^-`|~]|-gtm[!-,.^-`|~])[!-~]*|(?:[!-,.^-`|~]envoy[!-.^-`|~]|-envoy[!-,.^-`|~])[!-~]*|-gtm-[!-~]*[!-,.^-`|~][!-~]*|-envoy-[!-~]*[!-,.^-`|~][!-~]*|(?:[!-,.^-`|~]forwarded[!-.^-`|~]for|-forwarded[!-,.^-`|~]for)|(?:[!-,.^-`|~]forwarded[!-.^-`|~]proto|-forwarded[!-,.^-`|~]proto)|(?:[!-,.^-`|~]forwarded[!-.^-`|~]client[!-.^-`|~]cert|-forwarded(?:[!-,.^-`|~]client[!-.^-`|~]cert|-client[!-,.^-`|~]cert))|(?:[!-,.^-`|~]request[!-.^-`|~]id|-request[!-,.^-`|~]id))
              - name: envoy.http.early_header_mutation.header_mutation
                typed_config:
                  '@type': type.googleapis.com/envoy.extensions.http.early_header_mutation.header_mutation.v3.HeaderMutation
                  mutations:
                  - remove: x-envoy-downstream-service-cluster
                  - append:
                      append_action: OVERWRITE_IF_EXISTS_OR_ADD
                      header:
                        key: x-gtm-service
                        value: '%REQ(:AUTHORITY)%'
                  - append:
                      append_action: OVERWRITE_IF_EXISTS_OR_ADD
                      header:
                        key: x-gtm-subset
                        value: '@%REQ(:AUTHORITY)%'
                  - append:
                      append_action: OVERWRITE_IF_EXISTS_OR_ADD
                      header:
                        key: x-gtm-source
                        value: eu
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
              - config_discovery:
                  config_source:
                    ads: {}
                    resource_api_version: V3
                  default_config:
                    '@type': type.googleapis.com/envoy.extensions.filters.http.jwt_authn.v3.JwtAuthentication
                  type_urls:
                  - type.googleapis.com/envoy.extensions.filters.http.jwt_authn.v3.JwtAuthentication
                disabled: true
                name: gtm.jwt.ingress
              - disabled: true
                name: gtm.jwt.headers
                typed_config:
                  '@type': type.googleapis.com/envoy.extensions.filters.http.header_mutation.v3.HeaderMutation
              - name: gtm.access.plaintext
                typed_config:
                  '@type': type.googleapis.com/envoy.extensions.filters.http.rbac.v3.RBAC
                  rules: {}
                  shadow_rules_stat_prefix: audit_
              - disabled: true
                name: envoy.filters.http.local_ratelimit
                typed_config:
                  '@type': type.googleapis.com/envoy.extensions.filters.http.local_ratelimit.v3.LocalRateLimit
                  stat_prefix: limits
              - name: envoy.filters.http.router
                typed_config:
                  '@type': type.googleapis.com/envoy.extensions.filters.http.router.v3.Router
                  suppress_envoy_headers: true
                  upstream_log:
                  - filter:
                      log_type_filter:
                        types:
                        - UpstreamPeriodic
                    name: envoy.access_loggers.stats
                    typed_config:
                      '@type': type.googleapis.com/envoy.extensions.access_loggers.stats.v3.Config
                      counters:
                      - stat:
                          name: events
                          tags:
                          - name: gtm_detail_series
                            value_format: east-west:%UPSTREAM_CLUSTER_RAW%
                          - name: gtm_event
                            value_format: open_stream
                        value_fixed: '1'
                      stat_prefix: gtm_backends
                  - filter:
                      log_type_filter:
                        types:
                        - UpstreamEnd
                    name: envoy.access_loggers.stats
                    typed_config:
                      '@type': type.googleapis.com/envoy.extensions.access_loggers.stats.v3.Config
                      counters:
                      - stat:
                          name: events
                          tags:
                          - name: gtm_detail_series
                            value_format: east-west:%UPSTREAM_CLUSTER_RAW%
                          - name: gtm_event
                            value_format: ended
                        value_fixed: '1'
                      stat_prefix: gtm_backends
                  upstream_log_options:
                    upstream_log_flush_interval: 4.300s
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
                    inline_string: 'gtm rejects this upgrade, because policies could not check the requests that
                      follow it; use WebSocket or a TCP port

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
                route_config_name: ingress
              server_header_transformation: PASS_THROUGH
              stat_prefix: plaintext
              strip_trailing_host_dot: true
              upgrade_configs:
              - upgrade_type: websocket
              - upgrade_type: spdy/3.1
              - upgrade_type: tcp
              - upgrade_type: derp
              - upgrade_type: tailscale-control-protocol
              use_remote_address: true
          gtm.peers: (removed)
          gtm.tcp_proxy: (removed)
        name: (removed)
        transport_socket: (removed)
      '[2]':
        filter_chain_match:
          server_names:
          - '*.tcp.gtm.internal'
        filters:
        - config_discovery:
            config_source:
              ads: {}
              resource_api_version: V3
            default_config:
              '@type': type.googleapis.com/envoy.extensions.filters.network.rbac.v3.RBAC
              rules: {}
              stat_prefix: gateways.
            type_urls:
            - type.googleapis.com/envoy.extensions.filters.network.rbac.v3.RBAC
          name: gtm.peers
        - name: gtm.tcp_proxy
          typed_config:
            '@type': type.googleapis.com/envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy
            access_log:
            - filter:
                log_type_filter:
                  types:
                  - TcpPeriodic
              name: envoy.access_loggers.stats
              typed_config:
                '@type': type.googleapis.com/envoy.extensions.access_loggers.stats.v3.Config
                counters:
                - stat:
                    name: events
                    tags:
                    - name: gtm_detail_series
                      value_format: east-west:%UPSTREAM_CLUSTER_RAW%
                    - name: gtm_event
                      value_format: open_connection
                  value_fixed: '1'
                stat_prefix: gtm_backends
            - filter:
                log_type_filter:
                  exclude: true
                  types:
                  - TcpPeriodic
              name: envoy.access_loggers.stats
              typed_config:
                '@type': type.googleapis.com/envoy.extensions.access_loggers.stats.v3.Config
                counters:
                - stat:
                    name: events
                    tags:
                    - name: gtm_detail_series
                      value_format: east-west:%UPSTREAM_CLUSTER_RAW%
                    - name: gtm_event
                      value_format: ended
                  value_fixed: '1'
                stat_prefix: gtm_backends
            access_log_options:
              access_log_flush_interval: 2.500s
            backoff_options:
              base_interval: 0.010s
              max_interval: 0.100s
            cluster: '-'
            idle_timeout: 0s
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
RouteConfiguration:
  ingress:
    virtual_hosts:
      shop/web:
        routes:
          local:
            typed_per_filter_config:
              gtm.access.plaintext:
                '@type': type.googleapis.com/envoy.extensions.filters.http.rbac.v3.RBACPerRoute
                rbac:
                  matcher:
                    on_no_match:
                      action:
                        name: nothing-fits
                        typed_config:
                          '@type': type.googleapis.com/envoy.config.rbac.v3.Action
                          name: nothing-fits
