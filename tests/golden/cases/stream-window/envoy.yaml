Cluster:
  ap|peer: (removed)
  ap|peer-http1: (removed)
  ap|shop_web|8MiB|peer:
    circuit_breakers:
      thresholds:
      - max_connections: 100000
        max_pending_requests: 100000
        max_requests: 100000
        max_retries: 100000
    cleanup_interval: 3600s
    connect_timeout: 1s
    lb_policy: CLUSTER_PROVIDED
    name: ap|shop_web|8MiB|peer
    original_dst_lb_config:
      metadata_key:
        key: envoy.transport_socket_match
        path:
        - key: address
    per_connection_buffer_limit_bytes: 65536
    transport_socket:
      name: envoy.transport_sockets.tls
      typed_config:
        '@type': type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext
        common_tls_context:
          alpn_protocols:
          - h2
          - http/1.1
          - gtm-window-8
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
    type: ORIGINAL_DST
    typed_extension_protocol_options:
      envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
        '@type': type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions
        auto_config:
          http2_protocol_options:
            connection_keepalive:
              interval: 1s
              timeout: 2s
            initial_connection_window_size: 1073741824
            initial_stream_window_size: 8388608
            max_concurrent_streams: 4
            override_stream_error_on_invalid_http_message: true
        common_http_protocol_options:
          idle_timeout: 600s
          max_headers_count: 1000
          max_requests_per_connection: 240
          max_response_headers_kb: 256
    upstream_bind_config:
      socket_options:
      - description: TCP_NOTSENT_LOWAT
        int_value: '131072'
        level: '6'
        name: '25'
  ap|shop_web|8MiB|peer-http1:
    circuit_breakers:
      thresholds:
      - max_connections: 100000
        max_pending_requests: 100000
        max_requests: 100000
        max_retries: 100000
    cleanup_interval: 3600s
    connect_timeout: 1s
    lb_policy: CLUSTER_PROVIDED
    name: ap|shop_web|8MiB|peer-http1
    original_dst_lb_config:
      metadata_key:
        key: envoy.transport_socket_match
        path:
        - key: address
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
            name: trust:ap
            sds_config:
              ads: {}
              resource_api_version: V3
        max_session_keys: 0
        sni: ap.gateway.gtm.internal
    type: ORIGINAL_DST
    typed_extension_protocol_options:
      envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
        '@type': type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions
        common_http_protocol_options:
          max_headers_count: 1000
          max_response_headers_kb: 256
        explicit_http_config:
          http_protocol_options:
            enable_trailers: true
    upstream_bind_config:
      socket_options:
      - description: TCP_NOTSENT_LOWAT
        int_value: '131072'
        level: '6'
        name: '25'
    upstream_connection_options:
      tcp_keepalive:
        keepalive_interval: 10
        keepalive_probes: 6
        keepalive_time: 30
  eu|peer: (removed)
  eu|peer-http1: (removed)
  eu|shop_web|8MiB|peer:
    circuit_breakers:
      thresholds:
      - max_connections: 100000
        max_pending_requests: 100000
        max_requests: 100000
        max_retries: 100000
    cleanup_interval: 3600s
    connect_timeout: 1s
    lb_policy: CLUSTER_PROVIDED
    name: eu|shop_web|8MiB|peer
    original_dst_lb_config:
      metadata_key:
        key: envoy.transport_socket_match
        path:
        - key: address
    per_connection_buffer_limit_bytes: 65536
    transport_socket:
      name: envoy.transport_sockets.tls
      typed_config:
        '@type': type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext
        common_tls_context:
          alpn_protocols:
          - h2
          - http/1.1
          - gtm-window-8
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
    type: ORIGINAL_DST
    typed_extension_protocol_options:
      envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
        '@type': type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions
        auto_config:
          http2_protocol_options:
            connection_keepalive:
              interval: 1s
              timeout: 2s
            initial_connection_window_size: 1073741824
            initial_stream_window_size: 8388608
            max_concurrent_streams: 4
            override_stream_error_on_invalid_http_message: true
        common_http_protocol_options:
          idle_timeout: 600s
          max_headers_count: 1000
          max_requests_per_connection: 240
          max_response_headers_kb: 256
    upstream_bind_config:
      socket_options:
      - description: TCP_NOTSENT_LOWAT
        int_value: '131072'
        level: '6'
        name: '25'
  eu|shop_web|8MiB|peer-http1:
    circuit_breakers:
      thresholds:
      - max_connections: 100000
        max_pending_requests: 100000
        max_requests: 100000
        max_retries: 100000
    cleanup_interval: 3600s
    connect_timeout: 1s
    lb_policy: CLUSTER_PROVIDED
    name: eu|shop_web|8MiB|peer-http1
    original_dst_lb_config:
      metadata_key:
        key: envoy.transport_socket_match
        path:
        - key: address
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
        sni: eu.gateway.gtm.internal
    type: ORIGINAL_DST
    typed_extension_protocol_options:
      envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
        '@type': type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions
        common_http_protocol_options:
          max_headers_count: 1000
          max_response_headers_kb: 256
        explicit_http_config:
          http_protocol_options:
            enable_trailers: true
    upstream_bind_config:
      socket_options:
      - description: TCP_NOTSENT_LOWAT
        int_value: '131072'
        level: '6'
        name: '25'
    upstream_connection_options:
      tcp_keepalive:
        keepalive_interval: 10
        keepalive_probes: 6
        keepalive_time: 30
  shop/web|egress:
    metadata:
      filter_metadata:
        gtm.pool:
          variant: '|shop_web|8MiB'
        gtm.stream_window:
          mib: 8.0
    transport_socket_matches:
      internal:
        transport_socket:
          typed_config:
            passthrough_metadata:
              (order):
              - envoy.transport_socket_match
              - gtm.pool
              gtm.pool:
                kind:
                  cluster: {}
                name: gtm.pool
  shop/web|local:
    metadata:
      filter_metadata:
        gtm.stream_window:
          mib: 8.0
  us|peer: (removed)
  us|peer-http1: (removed)
  us|shop_web|8MiB|peer:
    circuit_breakers:
      thresholds:
      - max_connections: 100000
        max_pending_requests: 100000
        max_requests: 100000
        max_retries: 100000
    cleanup_interval: 3600s
    connect_timeout: 1s
    lb_policy: CLUSTER_PROVIDED
    name: us|shop_web|8MiB|peer
    original_dst_lb_config:
      metadata_key:
        key: envoy.transport_socket_match
        path:
        - key: address
    per_connection_buffer_limit_bytes: 65536
    transport_socket:
      name: envoy.transport_sockets.tls
      typed_config:
        '@type': type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext
        common_tls_context:
          alpn_protocols:
          - h2
          - http/1.1
          - gtm-window-8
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
    type: ORIGINAL_DST
    typed_extension_protocol_options:
      envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
        '@type': type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions
        auto_config:
          http2_protocol_options:
            connection_keepalive:
              interval: 1s
              timeout: 2s
            initial_connection_window_size: 1073741824
            initial_stream_window_size: 8388608
            max_concurrent_streams: 4
            override_stream_error_on_invalid_http_message: true
        common_http_protocol_options:
          idle_timeout: 600s
          max_headers_count: 1000
          max_requests_per_connection: 240
          max_response_headers_kb: 256
    upstream_bind_config:
      socket_options:
      - description: TCP_NOTSENT_LOWAT
        int_value: '131072'
        level: '6'
        name: '25'
  us|shop_web|8MiB|peer-http1:
    circuit_breakers:
      thresholds:
      - max_connections: 100000
        max_pending_requests: 100000
        max_requests: 100000
        max_retries: 100000
    cleanup_interval: 3600s
    connect_timeout: 1s
    lb_policy: CLUSTER_PROVIDED
    name: us|shop_web|8MiB|peer-http1
    original_dst_lb_config:
      metadata_key:
        key: envoy.transport_socket_match
        path:
        - key: address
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
        sni: us.gateway.gtm.internal
    type: ORIGINAL_DST
    typed_extension_protocol_options:
      envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
        '@type': type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions
        common_http_protocol_options:
          max_headers_count: 1000
          max_response_headers_kb: 256
        explicit_http_config:
          http_protocol_options:
            enable_trailers: true
    upstream_bind_config:
      socket_options:
      - description: TCP_NOTSENT_LOWAT
        int_value: '131072'
        level: '6'
        name: '25'
    upstream_connection_options:
      tcp_keepalive:
        keepalive_interval: 10
        keepalive_probes: 6
        keepalive_time: 30
Listener:
  ingress:
    filter_chains:
      '[2]':
        filter_chain_match:
          application_protocols:
          - gtm-window-8
          server_names:
          - eu.gateway.gtm.internal
        filters:
        - name: envoy.filters.network.http_connection_manager
          typed_config:
            '@type': type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
            access_log:
            - filter:
                and_filter:
                  filters:
                  - response_flag_filter:
                      flags:
                      - UT
                      - SI
                  - duration_filter:
                      comparison:
                        op: LE
                        value:
                          default_value: 32800
                  - extension_filter:
                      name: envoy.access_loggers.extension_filters.cel
                      typed_config:
                        '@type': type.googleapis.com/envoy.extensions.access_loggers.filters.cel.v3.ExpressionFilter
                        expression: response.code_details == 'response_timeout' || (response.code_details == 'stream_idle_timeout'
                          && response.code == 504)
                  - or_filter:
                      filters:
                      - header_filter:
                          header:
                            invert_match: true
                            name: x-gtm-source
                            string_match:
                              suffix: ;forwarded
                            treat_missing_header_as_empty: true
                      - extension_filter:
                          name: envoy.access_loggers.extension_filters.cel
                          typed_config:
                            '@type': type.googleapis.com/envoy.extensions.access_loggers.filters.cel.v3.ExpressionFilter
                            expression: xds.route_name.startsWith('forward/') && xds.upstream_host_metadata.filter_metadata['envoy.transport_socket_match']['gw']
                              == '@local'
              name: envoy.access_loggers.stats
              typed_config:
                '@type': type.googleapis.com/envoy.extensions.access_loggers.stats.v3.Config
                counters:
                - stat:
                    name: errors
                    tags:
                    - name: gtm_series
                      value_format: east-west:%UPSTREAM_CLUSTER_RAW%
                  value_fixed: '1'
                stat_prefix: gtm_attempts
            - filter:
                and_filter:
                  filters:
                  - response_flag_filter:
                      flags:
                      - DC
                      - DR
                      - SI
                  - status_code_filter:
                      comparison:
                        op: LE
                        value:
                          default_value: 399
                  - or_filter:
                      filters:
                      - header_filter:
                          header:
                            invert_match: true
                            name: x-gtm-source
                            string_match:
                              suffix: ;forwarded
                            treat_missing_header_as_empty: true
                      - extension_filter:
                          name: envoy.access_loggers.extension_filters.cel
                          typed_config:
                            '@type': type.googleapis.com/envoy.extensions.access_loggers.filters.cel.v3.ExpressionFilter
                            expression: xds.route_name.startsWith('forward/') && xds.upstream_host_metadata.filter_metadata['envoy.transport_socket_match']['gw']
                              == '@local'
              name: envoy.access_loggers.stats
              typed_config:
                '@type': type.googleapis.com/envoy.extensions.access_loggers.stats.v3.Config
                counters:
                - stat:
                    name: errors_unfinished
                    tags:
                    - name: gtm_detail_series
                      value_format: east-west:%UPSTREAM_CLUSTER_RAW%
                    - name: gtm_event
                      value_format: unfinished
                  value_fixed: '1'
                stat_prefix: gtm_attempts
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
                - remove: x-gtm-caller
            forward_client_cert_details: SANITIZE_SET
            http1_safe_max_connection_duration: true
            http2_protocol_options:
              allow_connect: true
              initial_connection_window_size: 1073741824
              initial_stream_window_size: 8388608
              override_stream_error_on_invalid_http_message: true
            http_filters:
            - disabled: true
              name: gtm.cut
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
            - config_discovery:
                config_source:
                  ads: {}
                  resource_api_version: V3
                default_config:
                  '@type': type.googleapis.com/envoy.extensions.filters.http.rbac.v3.RBAC
                  rules: {}
                type_urls:
                - type.googleapis.com/envoy.extensions.filters.http.rbac.v3.RBAC
              name: envoy.filters.http.rbac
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
            - disabled: true
              name: gtm.access
              typed_config:
                '@type': type.googleapis.com/envoy.extensions.filters.http.rbac.v3.RBAC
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
                    and_filter:
                      filters:
                      - log_type_filter:
                          types:
                          - UpstreamEnd
                      - status_code_filter:
                          comparison:
                            op: GE
                            value:
                              default_value: 1
                      - or_filter:
                          filters:
                          - header_filter:
                              header:
                                invert_match: true
                                name: x-gtm-source
                                string_match:
                                  suffix: ;forwarded
                                treat_missing_header_as_empty: true
                          - extension_filter:
                              name: envoy.access_loggers.extension_filters.cel
                              typed_config:
                                '@type': type.googleapis.com/envoy.extensions.access_loggers.filters.cel.v3.ExpressionFilter
                                expression: xds.route_name.startsWith('forward/') && xds.upstream_host_metadata.filter_metadata['envoy.transport_socket_match']['gw']
                                  == '@local'
                  name: envoy.access_loggers.stats
                  typed_config:
                    '@type': type.googleapis.com/envoy.extensions.access_loggers.stats.v3.Config
                    histograms:
                    - stat:
                        name: latency
                        tags:
                        - name: gtm_series
                          value_format: east-west:%UPSTREAM_CLUSTER_RAW%
                      unit: Milliseconds
                      value_format: '%COMMON_DURATION(DS_RX_BEG:US_RX_BEG:ms)%'
                    stat_prefix: gtm_attempts
                - filter:
                    and_filter:
                      filters:
                      - log_type_filter:
                          types:
                          - UpstreamEnd
                      - status_code_filter:
                          comparison:
                            value: {}
                      - or_filter:
                          filters:
                          - header_filter:
                              header:
                                invert_match: true
                                name: x-gtm-source
                                string_match:
                                  suffix: ;forwarded
                                treat_missing_header_as_empty: true
                          - extension_filter:
                              name: envoy.access_loggers.extension_filters.cel
                              typed_config:
                                '@type': type.googleapis.com/envoy.extensions.access_loggers.filters.cel.v3.ExpressionFilter
                                expression: xds.route_name.startsWith('forward/') && xds.upstream_host_metadata.filter_metadata['envoy.transport_socket_match']['gw']
                                  == '@local'
                  name: envoy.access_loggers.stats
                  typed_config:
                    '@type': type.googleapis.com/envoy.extensions.access_loggers.stats.v3.Config
                    histograms:
                    - stat:
                        name: latency
                        tags:
                        - name: gtm_series
                          value_format: east-west:%UPSTREAM_CLUSTER_RAW%
                      unit: Milliseconds
                      value_format: '%DURATION%'
                    stat_prefix: gtm_attempts
                - filter:
                    and_filter:
                      filters:
                      - log_type_filter:
                          types:
                          - UpstreamEnd
                      - or_filter:
                          filters:
                          - status_code_filter:
                              comparison:
                                op: GE
                                value:
                                  default_value: 500
                          - and_filter:
                              filters:
                              - response_flag_filter:
                                  flags:
                                  - UF
                                  - UC
                                  - UR
                                  - LR
                                  - UPE
                                  - UO
                              - extension_filter:
                                  name: envoy.access_loggers.extension_filters.cel
                                  typed_config:
                                    '@type': type.googleapis.com/envoy.extensions.access_loggers.filters.cel.v3.ExpressionFilter
                                    expression: '!has(response.code) || response.code != 101'
                          - and_filter:
                              filters:
                              - response_flag_filter:
                                  flags:
                                  - UT
                              - extension_filter:
                                  name: envoy.access_loggers.extension_filters.cel
                                  typed_config:
                                    '@type': type.googleapis.com/envoy.extensions.access_loggers.filters.cel.v3.ExpressionFilter
                                    expression: '!(''gtm.hedged'' in xds.route_metadata.filter_metadata)'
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
                                      in ['2', '4', '12', '13', '14', '15']) || ('grpc-status' in response.trailers
                                      && response.trailers['grpc-status'] in ['2', '4', '12', '13', '14', '15'])
                      - or_filter:
                          filters:
                          - status_code_filter:
                              comparison:
                                op: GE
                                value:
                                  default_value: 1
                          - duration_filter:
                              comparison:
                                op: LE
                                value:
                                  default_value: 32800
                      - or_filter:
                          filters:
                          - header_filter:
                              header:
                                invert_match: true
                                name: x-gtm-source
                                string_match:
                                  suffix: ;forwarded
                                treat_missing_header_as_empty: true
                          - extension_filter:
                              name: envoy.access_loggers.extension_filters.cel
                              typed_config:
                                '@type': type.googleapis.com/envoy.extensions.access_loggers.filters.cel.v3.ExpressionFilter
                                expression: xds.route_name.startsWith('forward/') && xds.upstream_host_metadata.filter_metadata['envoy.transport_socket_match']['gw']
                                  == '@local'
                  name: envoy.access_loggers.stats
                  typed_config:
                    '@type': type.googleapis.com/envoy.extensions.access_loggers.stats.v3.Config
                    counters:
                    - stat:
                        name: errors
                        tags:
                        - name: gtm_series
                          value_format: east-west:%UPSTREAM_CLUSTER_RAW%
                      value_fixed: '1'
                    stat_prefix: gtm_attempts
                - filter:
                    and_filter:
                      filters:
                      - log_type_filter:
                          types:
                          - UpstreamEnd
                      - or_filter:
                          filters:
                          - or_filter:
                              filters:
                              - status_code_filter:
                                  comparison:
                                    op: GE
                                    value:
                                      default_value: 400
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
                          - and_filter:
                              filters:
                              - and_filter:
                                  filters:
                                  - response_flag_filter:
                                      flags:
                                      - UF
                                      - UC
                                      - UR
                                      - LR
                                      - UPE
                                      - UO
                                  - extension_filter:
                                      name: envoy.access_loggers.extension_filters.cel
                                      typed_config:
                                        '@type': type.googleapis.com/envoy.extensions.access_loggers.filters.cel.v3.ExpressionFilter
                                        expression: '!has(response.code) || response.code != 101'
                              - status_code_filter:
                                  comparison:
                                    op: GE
                                    value:
                                      default_value: 1
                      - or_filter:
                          filters:
                          - header_filter:
                              header:
                                invert_match: true
                                name: x-gtm-source
                                string_match:
                                  suffix: ;forwarded
                                treat_missing_header_as_empty: true
                          - extension_filter:
                              name: envoy.access_loggers.extension_filters.cel
                              typed_config:
                                '@type': type.googleapis.com/envoy.extensions.access_loggers.filters.cel.v3.ExpressionFilter
                                expression: xds.route_name.startsWith('forward/') && xds.upstream_host_metadata.filter_metadata['envoy.transport_socket_match']['gw']
                                  == '@local'
                  name: envoy.access_loggers.stats
                  typed_config:
                    '@type': type.googleapis.com/envoy.extensions.access_loggers.stats.v3.Config
                    counters:
                    - stat:
                        name: errors_by_status
                        tags:
                        - name: gtm_detail_series
                          value_format: east-west:%UPSTREAM_CLUSTER_RAW%
                        - name: gtm_status
                          value_format: '%RESPONSE_CODE%'
                        - name: gtm_grpc_status
                          value_format: '%GRPC_STATUS_NUMBER%'
                      value_fixed: '1'
                    histograms:
                    - stat:
                        name: latency_failed
                        tags:
                        - name: gtm_detail_series
                          value_format: east-west:%UPSTREAM_CLUSTER_RAW%
                      unit: Milliseconds
                      value_format: '%COMMON_DURATION(DS_RX_BEG:US_RX_BEG:ms)%'
                    stat_prefix: gtm_attempts
                - filter:
                    and_filter:
                      filters:
                      - log_type_filter:
                          types:
                          - UpstreamEnd
                      - status_code_filter:
                          comparison:
                            value: {}
                      - or_filter:
                          filters:
                          - and_filter:
                              filters:
                              - response_flag_filter:
                                  flags:
                                  - UF
                                  - UC
                                  - UR
                                  - LR
                                  - UPE
                                  - UO
                              - extension_filter:
                                  name: envoy.access_loggers.extension_filters.cel
                                  typed_config:
                                    '@type': type.googleapis.com/envoy.extensions.access_loggers.filters.cel.v3.ExpressionFilter
                                    expression: '!has(response.code) || response.code != 101'
                          - duration_filter:
                              comparison:
                                op: GE
                                value:
                                  default_value: 4100
                      - or_filter:
                          filters:
                          - header_filter:
                              header:
                                invert_match: true
                                name: x-gtm-source
                                string_match:
                                  suffix: ;forwarded
                                treat_missing_header_as_empty: true
                          - extension_filter:
                              name: envoy.access_loggers.extension_filters.cel
                              typed_config:
                                '@type': type.googleapis.com/envoy.extensions.access_loggers.filters.cel.v3.ExpressionFilter
                                expression: xds.route_name.startsWith('forward/') && xds.upstream_host_metadata.filter_metadata['envoy.transport_socket_match']['gw']
                                  == '@local'
                  name: envoy.access_loggers.stats
                  typed_config:
                    '@type': type.googleapis.com/envoy.extensions.access_loggers.stats.v3.Config
                    histograms:
                    - stat:
                        name: latency_failed
                        tags:
                        - name: gtm_detail_series
                          value_format: east-west:%UPSTREAM_CLUSTER_RAW%
                      unit: Milliseconds
                      value_format: '%DURATION%'
                    stat_prefix: gtm_attempts
                - filter:
                    and_filter:
                      filters:
                      - log_type_filter:
                          types:
                          - UpstreamPeriodic
                      - status_code_filter:
                          comparison:
                            value: {}
                      - duration_filter:
                          comparison:
                            op: GE
                            value:
                              default_value: 4100
                      - duration_filter:
                          comparison:
                            op: LE
                            value:
                              default_value: 7325
                      - or_filter:
                          filters:
                          - header_filter:
                              header:
                                invert_match: true
                                name: x-gtm-source
                                string_match:
                                  suffix: ;forwarded
                                treat_missing_header_as_empty: true
                          - extension_filter:
                              name: envoy.access_loggers.extension_filters.cel
                              typed_config:
                                '@type': type.googleapis.com/envoy.extensions.access_loggers.filters.cel.v3.ExpressionFilter
                                expression: xds.route_name.startsWith('forward/') && xds.upstream_host_metadata.filter_metadata['envoy.transport_socket_match']['gw']
                                  == '@local'
                  name: envoy.access_loggers.stats
                  typed_config:
                    '@type': type.googleapis.com/envoy.extensions.access_loggers.stats.v3.Config
                    counters:
                    - stat:
                        name: errors_unanswered
                        tags:
                        - name: gtm_detail_series
                          value_format: east-west:%UPSTREAM_CLUSTER_RAW%
                        - name: gtm_waited_ms
                          value_format: '4100'
                      value_fixed: '1'
                    stat_prefix: gtm_attempts
                - filter:
                    and_filter:
                      filters:
                      - log_type_filter:
                          types:
                          - UpstreamPeriodic
                      - status_code_filter:
                          comparison:
                            value: {}
                      - duration_filter:
                          comparison:
                            op: GE
                            value:
                              default_value: 8200
                      - duration_filter:
                          comparison:
                            op: LE
                            value:
                              default_value: 11425
                      - or_filter:
                          filters:
                          - header_filter:
                              header:
                                invert_match: true
                                name: x-gtm-source
                                string_match:
                                  suffix: ;forwarded
                                treat_missing_header_as_empty: true
                          - extension_filter:
                              name: envoy.access_loggers.extension_filters.cel
                              typed_config:
                                '@type': type.googleapis.com/envoy.extensions.access_loggers.filters.cel.v3.ExpressionFilter
                                expression: xds.route_name.startsWith('forward/') && xds.upstream_host_metadata.filter_metadata['envoy.transport_socket_match']['gw']
                                  == '@local'
                  name: envoy.access_loggers.stats
                  typed_config:
                    '@type': type.googleapis.com/envoy.extensions.access_loggers.stats.v3.Config
                    counters:
                    - stat:
                        name: errors_unanswered
                        tags:
                        - name: gtm_detail_series
                          value_format: east-west:%UPSTREAM_CLUSTER_RAW%
                        - name: gtm_waited_ms
                          value_format: '8200'
                      value_fixed: '1'
                    stat_prefix: gtm_attempts
                - filter:
                    and_filter:
                      filters:
                      - log_type_filter:
                          types:
                          - UpstreamPeriodic
                      - status_code_filter:
                          comparison:
                            value: {}
                      - duration_filter:
                          comparison:
                            op: GE
                            value:
                              default_value: 17000
                      - duration_filter:
                          comparison:
                            op: LE
                            value:
                              default_value: 20225
                      - or_filter:
                          filters:
                          - header_filter:
                              header:
                                invert_match: true
                                name: x-gtm-source
                                string_match:
                                  suffix: ;forwarded
                                treat_missing_header_as_empty: true
                          - extension_filter:
                              name: envoy.access_loggers.extension_filters.cel
                              typed_config:
                                '@type': type.googleapis.com/envoy.extensions.access_loggers.filters.cel.v3.ExpressionFilter
                                expression: xds.route_name.startsWith('forward/') && xds.upstream_host_metadata.filter_metadata['envoy.transport_socket_match']['gw']
                                  == '@local'
                  name: envoy.access_loggers.stats
                  typed_config:
                    '@type': type.googleapis.com/envoy.extensions.access_loggers.stats.v3.Config
                    counters:
                    - stat:
                        name: errors_unanswered
                        tags:
                        - name: gtm_detail_series
                          value_format: east-west:%UPSTREAM_CLUSTER_RAW%
                        - name: gtm_waited_ms
                          value_format: '16400'
                      value_fixed: '1'
                    stat_prefix: gtm_attempts
                - filter:
                    and_filter:
                      filters:
                      - log_type_filter:
                          types:
                          - UpstreamPeriodic
                      - status_code_filter:
                          comparison:
                            value: {}
                      - duration_filter:
                          comparison:
                            op: GE
                            value:
                              default_value: 33000
                      - duration_filter:
                          comparison:
                            op: LE
                            value:
                              default_value: 36225
                      - or_filter:
                          filters:
                          - header_filter:
                              header:
                                invert_match: true
                                name: x-gtm-source
                                string_match:
                                  suffix: ;forwarded
                                treat_missing_header_as_empty: true
                          - extension_filter:
                              name: envoy.access_loggers.extension_filters.cel
                              typed_config:
                                '@type': type.googleapis.com/envoy.extensions.access_loggers.filters.cel.v3.ExpressionFilter
                                expression: xds.route_name.startsWith('forward/') && xds.upstream_host_metadata.filter_metadata['envoy.transport_socket_match']['gw']
                                  == '@local'
                  name: envoy.access_loggers.stats
                  typed_config:
                    '@type': type.googleapis.com/envoy.extensions.access_loggers.stats.v3.Config
                    counters:
                    - stat:
                        name: errors_unanswered
                        tags:
                        - name: gtm_detail_series
                          value_format: east-west:%UPSTREAM_CLUSTER_RAW%
                        - name: gtm_waited_ms
                          value_format: '32800'
                      value_fixed: '1'
                    stat_prefix: gtm_attempts
                - filter:
                    and_filter:
                      filters:
                      - log_type_filter:
                          types:
                          - UpstreamPeriodic
                      - or_filter:
                          filters:
                          - header_filter:
                              header:
                                invert_match: true
                                name: x-gtm-source
                                string_match:
                                  suffix: ;forwarded
                                treat_missing_header_as_empty: true
                          - extension_filter:
                              name: envoy.access_loggers.extension_filters.cel
                              typed_config:
                                '@type': type.googleapis.com/envoy.extensions.access_loggers.filters.cel.v3.ExpressionFilter
                                expression: xds.upstream_host_metadata.filter_metadata['envoy.transport_socket_match']['gw']
                                  == '@local'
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
                    and_filter:
                      filters:
                      - header_filter:
                          header:
                            name: x-gtm-source
                            string_match:
                              suffix: ;forwarded
                      - log_type_filter:
                          types:
                          - UpstreamEnd
                      - extension_filter:
                          name: envoy.access_loggers.extension_filters.cel
                          typed_config:
                            '@type': type.googleapis.com/envoy.extensions.access_loggers.filters.cel.v3.ExpressionFilter
                            expression: '!xds.route_name.startsWith(''forward/'')'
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
            original_ip_detection_extensions:
            - name: envoy.http.original_ip_detection.custom_header
              typed_config:
                '@type': type.googleapis.com/envoy.extensions.http.original_ip_detection.custom_header.v3.CustomHeaderConfig
                header_name: x-envoy-external-address
            - name: envoy.http.original_ip_detection.xff
              typed_config:
                '@type': type.googleapis.com/envoy.extensions.http.original_ip_detection.xff.v3.XffConfig
                skip_xff_append: true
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
        transport_socket_connect_timeout: 15s
