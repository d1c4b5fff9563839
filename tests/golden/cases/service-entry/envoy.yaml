Cluster:
  shop/api.payments.example|egress:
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
            value: 5.0
          min_retry_concurrency: 4
    common_lb_config:
      healthy_panic_threshold:
        value: 1.0
      locality_weighted_lb_config: {}
      update_merge_window: 0s
    connect_timeout: 5s
    dns_lookup_family: V4_PREFERRED
    ignore_health_on_host_removal: true
    load_assignment:
      cluster_name: shop/api.payments.example|egress
      endpoints:
      - lb_endpoints:
        - endpoint:
            address:
              socket_address:
                address: api.payments.example
                port_value: 443
          load_balancing_weight: 1
        load_balancing_weight: 1
    name: shop/api.payments.example|egress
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
    respect_dns_ttl: true
    transport_socket:
      name: envoy.transport_sockets.tls
      typed_config:
        '@type': type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext
        common_tls_context:
          alpn_protocols:
          - http/1.1
          tls_params:
            tls_maximum_protocol_version: TLSv1_3
            tls_minimum_protocol_version: TLSv1_2
          validation_context:
            match_typed_subject_alt_names:
            - matcher:
                exact: api.payments.example
              san_type: DNS
            trusted_ca:
              filename: /etc/ssl/certs/ca-certificates.crt
        sni: api.payments.example
    type: STRICT_DNS
    typed_extension_protocol_options:
      envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
        '@type': type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions
        common_http_protocol_options:
          idle_timeout: 4s
          max_headers_count: 1000
        explicit_http_config:
          http_protocol_options:
            enable_trailers: true
        http_filters:
        - name: envoy.filters.http.header_mutation
          typed_config:
            '@type': type.googleapis.com/envoy.extensions.filters.http.header_mutation.v3.HeaderMutation
            mutations:
              request_mutations:
              - remove: x-gtm-source
              - remove: x-gtm-hops
              - remove: x-gtm-service
              - remove: x-gtm-subset
              - remove: x-gtm-clients
        - name: envoy.filters.http.upstream_codec
          typed_config:
            '@type': type.googleapis.com/envoy.extensions.filters.http.upstream_codec.v3.UpstreamCodec
        outlier_detection:
          error_matcher:
            http_response_headers_match:
              headers:
              - name: x-gtm-unserved
                present_match: true
RouteConfiguration:
  egress:
    virtual_hosts:
      (order):
      - shop/api.payments.example
      - shop/web
      shop/api.payments.example:
        domains:
        - api.payments.example
        name: shop/api.payments.example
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
          metadata:
            filter_metadata:
              gtm.hedged: {}
          name: idempotent
          request_headers_to_remove:
          - x-gtm-service
          - x-gtm-subset
          route:
            cluster: shop/api.payments.example|egress
            hedge_policy:
              hedge_on_per_try_timeout: true
            idle_timeout: 300s
            priority: HIGH
            retry_policy:
              host_selection_retry_max_attempts: '5'
              num_retries: 2
              per_try_timeout: 3600s
              retriable_headers:
              - name: x-gtm-unserved
                present_match: true
              - name: x-gtm-reset
                present_match: true
              retry_back_off:
                base_interval: 1s
                max_interval: 1s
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
          stat_prefix: hedged
        - match:
            prefix: /
          name: other
          request_headers_to_remove:
          - x-gtm-service
          - x-gtm-subset
          route:
            cluster: shop/api.payments.example|egress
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
