RouteConfiguration:
  egress:
    virtual_hosts:
      shop/web:
        routes:
          (order):
          - loop
          - web/0
          - web/1/idempotent
          - web/1/other
          - web/2/idempotent
          - web/2/other
          idempotent: (removed)
          other: (removed)
          web/0:
            match:
              prefix: /old
            name: web/0
            redirect:
              path_redirect: /new
          web/1/idempotent:
            match:
              headers:
              - name: x-beta
                string_match:
                  exact: '1'
              - name: :method
                string_match:
                  safe_regex:
                    regex: GET|HEAD|OPTIONS
              prefix: /api
            name: web/1/idempotent
            request_headers_to_add:
            - append_action: OVERWRITE_IF_EXISTS_OR_ADD
              header:
                key: x-tier
                value: beta
            request_headers_to_remove:
            - x-gtm-service
            - x-gtm-subset
            route:
              cluster: shop/web|egress
              idle_timeout: 300s
              prefix_rewrite: /v2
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
          web/1/other:
            match:
              headers:
              - name: x-beta
                string_match:
                  exact: '1'
              prefix: /api
            name: web/1/other
            request_headers_to_add:
            - append_action: OVERWRITE_IF_EXISTS_OR_ADD
              header:
                key: x-tier
                value: beta
            request_headers_to_remove:
            - x-gtm-service
            - x-gtm-subset
            route:
              cluster: shop/web|egress
              idle_timeout: 300s
              prefix_rewrite: /v2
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
          web/2/idempotent:
            match:
              headers:
              - name: :method
                string_match:
                  safe_regex:
                    regex: GET|HEAD|OPTIONS
              prefix: /
            name: web/2/idempotent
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
          web/2/other:
            match:
              prefix: /
            name: web/2/other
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
  public:
    virtual_hosts:
      shop/web:
        routes:
          (order):
          - loop
          - web/0
          - web/1/idempotent
          - web/1/other
          - web/2/idempotent
          - web/2/other
          idempotent: (removed)
          other: (removed)
          web/0:
            match:
              prefix: /old
            name: web/0
            redirect:
              path_redirect: /new
          web/1/idempotent:
            match:
              headers:
              - name: x-beta
                string_match:
                  exact: '1'
              - name: :method
                string_match:
                  safe_regex:
                    regex: GET|HEAD|OPTIONS
              prefix: /api
            name: web/1/idempotent
            request_headers_to_add:
            - append_action: OVERWRITE_IF_EXISTS_OR_ADD
              header:
                key: x-tier
                value: beta
            request_headers_to_remove:
            - x-gtm-service
            - x-gtm-subset
            route:
              cluster: shop/web|egress
              idle_timeout: 300s
              prefix_rewrite: /v2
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
          web/1/other:
            match:
              headers:
              - name: x-beta
                string_match:
                  exact: '1'
              prefix: /api
            name: web/1/other
            request_headers_to_add:
            - append_action: OVERWRITE_IF_EXISTS_OR_ADD
              header:
                key: x-tier
                value: beta
            request_headers_to_remove:
            - x-gtm-service
            - x-gtm-subset
            route:
              cluster: shop/web|egress
              idle_timeout: 300s
              prefix_rewrite: /v2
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
          web/2/idempotent:
            match:
              headers:
              - name: :method
                string_match:
                  safe_regex:
                    regex: GET|HEAD|OPTIONS
              prefix: /
            name: web/2/idempotent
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
          web/2/other:
            match:
              prefix: /
            name: web/2/other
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
