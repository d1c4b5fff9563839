RouteConfiguration:
  egress:
    virtual_hosts:
      shop/web:
        routes:
          (order):
          - loop
          - web/0/idempotent
          - web/0/other
          idempotent: (removed)
          other: (removed)
          web/0/idempotent:
            match:
              headers:
              - name: :method
                string_match:
                  safe_regex:
                    regex: GET|HEAD|OPTIONS
              prefix: /
            name: web/0/idempotent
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
            typed_per_filter_config:
              envoy.filters.http.cors:
                '@type': type.googleapis.com/envoy.extensions.filters.http.cors.v3.CorsPolicy
                allow_methods: GET
                allow_origin_string_match:
                - exact: https://example.com
              envoy.filters.http.fault:
                '@type': type.googleapis.com/envoy.extensions.filters.http.fault.v3.HTTPFault
                abort:
                  http_status: 503
                  percentage:
                    denominator: MILLION
                    numerator: 50000
          web/0/other:
            match:
              prefix: /
            name: web/0/other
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
            typed_per_filter_config:
              envoy.filters.http.cors:
                '@type': type.googleapis.com/envoy.extensions.filters.http.cors.v3.CorsPolicy
                allow_methods: GET
                allow_origin_string_match:
                - exact: https://example.com
              envoy.filters.http.fault:
                '@type': type.googleapis.com/envoy.extensions.filters.http.fault.v3.HTTPFault
                abort:
                  http_status: 503
                  percentage:
                    denominator: MILLION
                    numerator: 50000
  public:
    virtual_hosts:
      shop/web:
        routes:
          (order):
          - loop
          - web/0/idempotent
          - web/0/other
          idempotent: (removed)
          other: (removed)
          web/0/idempotent:
            match:
              headers:
              - name: :method
                string_match:
                  safe_regex:
                    regex: GET|HEAD|OPTIONS
              prefix: /
            name: web/0/idempotent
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
            typed_per_filter_config:
              envoy.filters.http.cors:
                '@type': type.googleapis.com/envoy.extensions.filters.http.cors.v3.CorsPolicy
                allow_methods: GET
                allow_origin_string_match:
                - exact: https://example.com
              envoy.filters.http.fault:
                '@type': type.googleapis.com/envoy.extensions.filters.http.fault.v3.HTTPFault
                abort:
                  http_status: 503
                  percentage:
                    denominator: MILLION
                    numerator: 50000
          web/0/other:
            match:
              prefix: /
            name: web/0/other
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
            typed_per_filter_config:
              envoy.filters.http.cors:
                '@type': type.googleapis.com/envoy.extensions.filters.http.cors.v3.CorsPolicy
                allow_methods: GET
                allow_origin_string_match:
                - exact: https://example.com
              envoy.filters.http.fault:
                '@type': type.googleapis.com/envoy.extensions.filters.http.fault.v3.HTTPFault
                abort:
                  http_status: 503
                  percentage:
                    denominator: MILLION
                    numerator: 50000
