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
Listener:
  egress:
    filter_chains:
      '[0]':
        filters:
          envoy.filters.network.http_connection_manager:
            typed_config:
              tracing:
                client_sampling:
                  value: 100.0
                custom_tags:
                - metadata:
                    kind:
                      host: {}
                    metadata_key:
                      key: envoy.transport_socket_match
                      path:
                      - key: gw
                  tag: gtm.cluster
                - metadata:
                    kind:
                      host: {}
                    metadata_key:
                      key: gtm
                      path:
                      - key: reason
                  tag: gtm.reason
                - tag: http.url
                  value: '%REQ(X-FORWARDED-PROTO)%://%REQ(:AUTHORITY)%%PATH(NQ:ORIG_OR_PATH):256%'
                max_path_tag_length: 0
                overall_sampling:
                  value: 100.0
                provider:
                  name: envoy.tracers.opentelemetry
                  typed_config:
                    '@type': type.googleapis.com/envoy.config.trace.v3.OpenTelemetryConfig
                    grpc_service:
                      envoy_grpc:
                        cluster_name: telemetry-grpc|otel.example:4317
                      timeout: 1s
                    service_name: gateway.eu
                random_sampling: {}
                spawn_upstream_span: true
  ingress:
    filter_chains:
      '[0]':
        filters:
          envoy.filters.network.http_connection_manager:
            typed_config:
              tracing:
                client_sampling:
                  value: 100.0
                custom_tags:
                - metadata:
                    kind:
                      host: {}
                    metadata_key:
                      key: envoy.transport_socket_match
                      path:
                      - key: gw
                  tag: gtm.cluster
                - metadata:
                    kind:
                      host: {}
                    metadata_key:
                      key: gtm
                      path:
                      - key: reason
                  tag: gtm.reason
                - tag: http.url
                  value: '%REQ(X-FORWARDED-PROTO)%://%REQ(:AUTHORITY)%%PATH(NQ:ORIG_OR_PATH):256%'
                max_path_tag_length: 0
                overall_sampling:
                  value: 100.0
                provider:
                  name: envoy.tracers.opentelemetry
                  typed_config:
                    '@type': type.googleapis.com/envoy.config.trace.v3.OpenTelemetryConfig
                    grpc_service:
                      envoy_grpc:
                        cluster_name: telemetry-grpc|otel.example:4317
                      timeout: 1s
                    service_name: gateway.eu
                random_sampling: {}
                spawn_upstream_span: true
  public:
    filter_chains:
      '[0]':
        filters:
          envoy.filters.network.http_connection_manager:
            typed_config:
              tracing:
                client_sampling:
                  value: 100.0
                custom_tags:
                - metadata:
                    kind:
                      host: {}
                    metadata_key:
                      key: envoy.transport_socket_match
                      path:
                      - key: gw
                  tag: gtm.cluster
                - metadata:
                    kind:
                      host: {}
                    metadata_key:
                      key: gtm
                      path:
                      - key: reason
                  tag: gtm.reason
                - tag: http.url
                  value: '%REQ(X-FORWARDED-PROTO)%://%REQ(:AUTHORITY)%%PATH(NQ:ORIG_OR_PATH):256%'
                max_path_tag_length: 0
                overall_sampling:
                  value: 100.0
                provider:
                  name: envoy.tracers.opentelemetry
                  typed_config:
                    '@type': type.googleapis.com/envoy.config.trace.v3.OpenTelemetryConfig
                    grpc_service:
                      envoy_grpc:
                        cluster_name: telemetry-grpc|otel.example:4317
                      timeout: 1s
                    service_name: gateway.eu
                random_sampling: {}
                spawn_upstream_span: true
RouteConfiguration:
  egress:
    virtual_hosts:
      shop/web:
        routes:
          idempotent:
            tracing:
              client_sampling:
                numerator: 100
              custom_tags:
              - literal:
                  value: shop/web
                tag: gtm.service
              overall_sampling:
                numerator: 100
              random_sampling:
                denominator: MILLION
                numerator: 50000
          loop:
            tracing:
              client_sampling:
                numerator: 100
              custom_tags:
              - literal:
                  value: shop/web
                tag: gtm.service
              overall_sampling:
                numerator: 100
              random_sampling:
                denominator: MILLION
                numerator: 50000
          other:
            tracing:
              client_sampling:
                numerator: 100
              custom_tags:
              - literal:
                  value: shop/web
                tag: gtm.service
              overall_sampling:
                numerator: 100
              random_sampling:
                denominator: MILLION
                numerator: 50000
  ingress:
    virtual_hosts:
      shop/web:
        routes:
          local:
            tracing:
              client_sampling:
                numerator: 100
              custom_tags:
              - literal:
                  value: shop/web
                tag: gtm.service
              overall_sampling:
                numerator: 100
              random_sampling:
                denominator: MILLION
                numerator: 50000
  public:
    virtual_hosts:
      shop/web:
        routes:
          idempotent:
            tracing:
              client_sampling:
                numerator: 100
              custom_tags:
              - literal:
                  value: shop/web
                tag: gtm.service
              overall_sampling:
                numerator: 100
              random_sampling:
                denominator: MILLION
                numerator: 50000
          loop:
            tracing:
              client_sampling:
                numerator: 100
              custom_tags:
              - literal:
                  value: shop/web
                tag: gtm.service
              overall_sampling:
                numerator: 100
              random_sampling:
                denominator: MILLION
                numerator: 50000
          other:
            tracing:
              client_sampling:
                numerator: 100
              custom_tags:
              - literal:
                  value: shop/web
                tag: gtm.service
              overall_sampling:
                numerator: 100
              random_sampling:
                denominator: MILLION
                numerator: 50000
