Cluster:
  telemetry-grpc|otel.example:4317:
    circuit_breakers:
      thresholds:
      - max_connections: 16
        max_pending_requests: 64
        max_requests: 64
    connect_timeout: 1s
    dns_lookup_family: ALL
    load_assignment:
      cluster_name: telemetry-grpc|otel.example:4317
      endpoints:
      - lb_endpoints:
        - endpoint:
            address:
              socket_address:
                address: otel.example
                port_value: 4317
    name: telemetry-grpc|otel.example:4317
    type: STRICT_DNS
    typed_extension_protocol_options:
      envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
        '@type': type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions
        explicit_http_config:
          http2_protocol_options: {}
    wait_for_warm_on_init: false
ClusterLoadAssignment:
  shop/web|egress:
    endpoints:
      '[1]':
        lb_endpoints:
          '[0]':
            endpoint:
              address:
                envoy_internal_address: (removed)
                socket_address:
                  address: 10.0.2.1
                  port_value: 8080
              health_check_config:
                disable_active_health_check: true
              hostname: (removed)
            health_status: HEALTHY
            metadata:
              filter_metadata:
                envoy.transport_socket_match:
                  address: (removed)
                  gw: '@local'
                  via: (removed)
                gtm:
                  fallback: (removed)
                  reason: local
        locality:
          region: eu
          sub_zone: (removed)
          zone: b
        priority: (removed)
      '[2]':
        lb_endpoints:
          '[0]':
            endpoint:
              address:
                envoy_internal_address:
                  endpoint_id: 192.0.2.3:15443
                  server_listener_name: ap|peer
              hostname: ap.gateway.gtm.internal
            metadata:
              filter_metadata:
                envoy.transport_socket_match:
                  address: 192.0.2.3:15443
                  gw: ap
                gtm:
                  fallback: 1.0
        locality:
          region: ap
          sub_zone: '@ap'
        priority: 1
      '[3]':
        lb_endpoints:
        - endpoint:
            address:
              envoy_internal_address:
                endpoint_id: 192.0.2.2:15443
                server_listener_name: us|peer
            hostname: us.gateway.gtm.internal
          load_balancing_weight: 1
          metadata:
            filter_metadata:
              envoy.transport_socket_match:
                address: 192.0.2.2:15443
                gw: us
                via: '@internal'
              gtm:
                fallback: 2.0
                reason: fallback
        load_balancing_weight: 100
        locality:
          region: us
          sub_zone: '@us'
        priority: 2
  shop/web|local:
    endpoints:
      '[1]':
        lb_endpoints:
        - endpoint:
            address:
              socket_address:
                address: 10.0.2.1
                port_value: 8080
            health_check_config:
              disable_active_health_check: true
          health_status: HEALTHY
          load_balancing_weight: 1
          metadata:
            filter_metadata:
              envoy.transport_socket_match:
                gw: '@local'
        load_balancing_weight: 1
        locality:
          region: eu
          zone: b
Listener:
  egress:
    filter_chains:
      '[0]':
        filters:
          envoy.filters.network.http_connection_manager:
            typed_config:
              access_log:
                (order):
                - envoy.access_loggers.stdout
                '[0]': (removed)
                '[1]': (removed)
                '[2]': (removed)
                '[3]': (removed)
                '[4]': (removed)
                '[5]': (removed)
                envoy.access_loggers.stdout:
                  filter:
                    or_filter:
                      filters:
                      - extension_filter:
                          name: envoy.access_loggers.extension_filters.cel
                          typed_config:
                            '@type': type.googleapis.com/envoy.extensions.access_loggers.filters.cel.v3.ExpressionFilter
                            expression: '''stdout-json-3914dfc0'' in xds.virtual_host_metadata.filter_metadata[''gtm.telemetry'']'
                      - response_flag_filter:
                          flags:
                          - NR
                  name: envoy.access_loggers.stdout
                  typed_config:
                    '@type': type.googleapis.com/envoy.extensions.access_loggers.stream.v3.StdoutAccessLog
                    log_format:
                      json_format:
                        attempts: '%UPSTREAM_REQUEST_ATTEMPT_COUNT%'
                        authority: '%REQ(:AUTHORITY)%'
                        bytes_received: '%BYTES_RECEIVED%'
                        bytes_sent: '%BYTES_SENT%'
                        client: '%DOWNSTREAM_REMOTE_ADDRESS%'
                        cluster: '%CEL(xds.upstream_host_metadata.filter_metadata[''envoy.transport_socket_match''][''gw'']
                          == ''@local'' ? xds.node.cluster : xds.upstream_host_metadata.filter_metadata[''envoy.transport_socket_match''][''gw''])%'
                        details: '%RESPONSE_CODE_DETAILS%'
                        duration_ms: '%DURATION%'
                        failure: '%UPSTREAM_TRANSPORT_FAILURE_REASON%'
                        fallback: '%UPSTREAM_METADATA(gtm:fallback)%'
                        first_byte_ms: '%RESPONSE_DURATION%'
                        flags: '%RESPONSE_FLAGS%'
                        gateway: '%CEL(xds.node.id)%'
                        method: '%REQ(:METHOD)%'
                        path: '%PATH(NQ:ORIG_OR_PATH)%'
                        pool_failure: '%RESP(x-gtm-failure)%'
                        protocol: '%PROTOCOL%'
                        reason: '%UPSTREAM_METADATA(gtm:reason)%'
                        region: '%CEL(upstream.locality.region)%'
                        request_id: '%REQ(X-REQUEST-ID)%'
                        service: '%CEL(xds.virtual_host_name)%'
                        side: egress
                        source_cluster: '%CEL(xds.node.cluster)%'
                        start_time: '%START_TIME%'
                        status: '%RESPONSE_CODE%'
                        trace_id: '%TRACE_ID%'
                        upstream_host: '%CEL(''envoy.transport_socket_match'' in xds.upstream_host_metadata.filter_metadata
                          && ''address'' in xds.upstream_host_metadata.filter_metadata[''envoy.transport_socket_match'']
                          ? xds.upstream_host_metadata.filter_metadata[''envoy.transport_socket_match''][''address'']
                          : upstream.address)%'
                        zone: '%CEL(upstream.locality.zone)%'
              http_filters:
                envoy.filters.http.router:
                  typed_config:
                    upstream_log: (removed)
                    upstream_log_options: (removed)
  ingress:
    filter_chains:
      '[0]':
        filters:
          envoy.filters.network.http_connection_manager:
            typed_config:
              access_log:
                (order):
                - envoy.access_loggers.stdout
                '[0]': (removed)
                '[1]': (removed)
                envoy.access_loggers.stdout:
                  filter:
                    or_filter:
                      filters:
                      - extension_filter:
                          name: envoy.access_loggers.extension_filters.cel
                          typed_config:
                            '@type': type.googleapis.com/envoy.extensions.access_loggers.filters.cel.v3.ExpressionFilter
                            expression: '''stdout-json-3914dfc0'' in xds.virtual_host_metadata.filter_metadata[''gtm.telemetry'']'
                      - response_flag_filter:
                          flags:
                          - NR
                  name: envoy.access_loggers.stdout
                  typed_config:
                    '@type': type.googleapis.com/envoy.extensions.access_loggers.stream.v3.StdoutAccessLog
                    log_format:
                      json_format:
                        attempts: '%UPSTREAM_REQUEST_ATTEMPT_COUNT%'
                        authority: '%REQ(:AUTHORITY)%'
                        bytes_received: '%BYTES_RECEIVED%'
                        bytes_sent: '%BYTES_SENT%'
                        client: '%DOWNSTREAM_REMOTE_ADDRESS%'
                        cluster: '%CEL(xds.upstream_host_metadata.filter_metadata[''envoy.transport_socket_match''][''gw'']
                          == ''@local'' ? xds.node.cluster : xds.upstream_host_metadata.filter_metadata[''envoy.transport_socket_match''][''gw''])%'
                        details: '%RESPONSE_CODE_DETAILS%'
                        duration_ms: '%DURATION%'
                        failure: '%UPSTREAM_TRANSPORT_FAILURE_REASON%'
                        fallback: '%UPSTREAM_METADATA(gtm:fallback)%'
                        first_byte_ms: '%RESPONSE_DURATION%'
                        flags: '%RESPONSE_FLAGS%'
                        gateway: '%CEL(xds.node.id)%'
                        method: '%REQ(:METHOD)%'
                        path: '%PATH(NQ:ORIG_OR_PATH)%'
                        pool_failure: '%RESP(x-gtm-failure)%'
                        protocol: '%PROTOCOL%'
                        reason: '%UPSTREAM_METADATA(gtm:reason)%'
                        region: '%CEL(upstream.locality.region)%'
                        request_id: '%REQ(X-REQUEST-ID)%'
                        service: '%CEL(xds.virtual_host_name)%'
                        side: ingress
                        source_cluster: '%REQ(x-gtm-source)%'
                        start_time: '%START_TIME%'
                        status: '%RESPONSE_CODE%'
                        trace_id: '%TRACE_ID%'
                        upstream_host: '%CEL(''envoy.transport_socket_match'' in xds.upstream_host_metadata.filter_metadata
                          && ''address'' in xds.upstream_host_metadata.filter_metadata[''envoy.transport_socket_match'']
                          ? xds.upstream_host_metadata.filter_metadata[''envoy.transport_socket_match''][''address'']
                          : upstream.address)%'
                        zone: '%CEL(upstream.locality.zone)%'
              http_filters:
                envoy.filters.http.router:
                  typed_config:
                    upstream_log: (removed)
                    upstream_log_options: (removed)
      '[1]':
        filters:
          gtm.tcp_proxy:
            typed_config:
              access_log: (removed)
              access_log_options: (removed)
  public:
    filter_chains:
      '[0]':
        filters:
          envoy.filters.network.http_connection_manager:
            typed_config:
              access_log:
                (order):
                - envoy.access_loggers.stdout
                '[0]': (removed)
                '[1]': (removed)
                '[2]': (removed)
                '[3]': (removed)
                '[4]': (removed)
                envoy.access_loggers.stdout:
                  filter:
                    or_filter:
                      filters:
                      - extension_filter:
                          name: envoy.access_loggers.extension_filters.cel
                          typed_config:
                            '@type': type.googleapis.com/envoy.extensions.access_loggers.filters.cel.v3.ExpressionFilter
                            expression: '''stdout-json-3914dfc0'' in xds.virtual_host_metadata.filter_metadata[''gtm.telemetry'']'
                      - response_flag_filter:
                          flags:
                          - NR
                  name: envoy.access_loggers.stdout
                  typed_config:
                    '@type': type.googleapis.com/envoy.extensions.access_loggers.stream.v3.StdoutAccessLog
                    log_format:
                      json_format:
                        attempts: '%UPSTREAM_REQUEST_ATTEMPT_COUNT%'
                        authority: '%REQ(:AUTHORITY)%'
                        bytes_received: '%BYTES_RECEIVED%'
                        bytes_sent: '%BYTES_SENT%'
                        client: '%DOWNSTREAM_REMOTE_ADDRESS%'
                        client_locality: '%DYNAMIC_METADATA(x-gtm-clients:locality)%'
                        cluster: '%CEL(xds.upstream_host_metadata.filter_metadata[''envoy.transport_socket_match''][''gw'']
                          == ''@local'' ? xds.node.cluster : xds.upstream_host_metadata.filter_metadata[''envoy.transport_socket_match''][''gw''])%'
                        details: '%RESPONSE_CODE_DETAILS%'
                        duration_ms: '%DURATION%'
                        failure: '%UPSTREAM_TRANSPORT_FAILURE_REASON%'
                        fallback: '%UPSTREAM_METADATA(gtm:fallback)%'
                        first_byte_ms: '%RESPONSE_DURATION%'
                        flags: '%RESPONSE_FLAGS%'
                        gateway: '%CEL(xds.node.id)%'
                        method: '%REQ(:METHOD)%'
                        path: '%PATH(NQ:ORIG_OR_PATH)%'
                        pool_failure: '%RESP(x-gtm-failure)%'
                        protocol: '%PROTOCOL%'
                        reason: '%UPSTREAM_METADATA(gtm:reason)%'
                        region: '%CEL(upstream.locality.region)%'
                        request_id: '%REQ(X-REQUEST-ID)%'
                        service: '%CEL(xds.virtual_host_name)%'
                        side: public
                        source_cluster: '%CEL(xds.node.cluster)%'
                        start_time: '%START_TIME%'
                        status: '%RESPONSE_CODE%'
                        trace_id: '%TRACE_ID%'
                        upstream_host: '%CEL(''envoy.transport_socket_match'' in xds.upstream_host_metadata.filter_metadata
                          && ''address'' in xds.upstream_host_metadata.filter_metadata[''envoy.transport_socket_match'']
                          ? xds.upstream_host_metadata.filter_metadata[''envoy.transport_socket_match''][''address'']
                          : upstream.address)%'
                        zone: '%CEL(upstream.locality.zone)%'
              http_filters:
                (order):
                - envoy.filters.http.health_check
                - envoy.filters.http.ip_tagging
                - envoy.filters.http.header_to_metadata
                - envoy.filters.http.cors
                - gtm.jwt.public
                - gtm.jwt.public.rerouted
                - gtm.jwt.headers
                - gtm.access.path
                - gtm.access.foreseen
                - gtm.access
                - envoy.filters.http.fault
                - envoy.filters.http.local_ratelimit
                - envoy.filters.http.router
                envoy.filters.http.header_to_metadata:
                  name: envoy.filters.http.header_to_metadata
                  typed_config:
                    '@type': type.googleapis.com/envoy.extensions.filters.http.header_to_metadata.v3.Config
                    request_rules:
                    - header: x-gtm-clients
                      on_header_missing:
                        key: locality
                        metadata_namespace: x-gtm-clients
                        value: eu
                      on_header_present:
                        key: locality
                        metadata_namespace: x-gtm-clients
                envoy.filters.http.router:
                  typed_config:
                    upstream_log: (removed)
                    upstream_log_options: (removed)
RouteConfiguration:
  egress:
    virtual_hosts:
      shop/web:
        metadata:
          filter_metadata:
            gtm.telemetry:
              otel-aa896050: true
              stdout-json-3914dfc0: true
  ingress:
    virtual_hosts:
      shop/web:
        metadata:
          filter_metadata:
            gtm.telemetry:
              otel-aa896050: true
              stdout-json-3914dfc0: true
  public:
    virtual_hosts:
      shop/web:
        metadata:
          filter_metadata:
            gtm.telemetry:
              otel-aa896050: true
              stdout-json-3914dfc0: true
