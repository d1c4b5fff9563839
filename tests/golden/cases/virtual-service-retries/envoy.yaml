Cluster:
  shop/web|egress:
    outlier_detection:
      consecutive_local_origin_failure: 30
  shop/web|local:
    outlier_detection:
      consecutive_local_origin_failure: 30
RouteConfiguration:
  egress:
    virtual_hosts:
      shop/web:
        routes:
          (order):
          - loop
          - web/0
          idempotent: (removed)
          other: (removed)
          web/0:
            match:
              prefix: /
            name: web/0
            request_headers_to_remove:
            - x-gtm-service
            - x-gtm-subset
            route:
              cluster: shop/web|egress
              idle_timeout: 300s
              priority: HIGH
              retry_policy:
                host_selection_retry_max_attempts: '5'
                num_retries: 2
                per_try_timeout: 1s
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
                retry_on: 5xx,retriable-headers
                retry_priority:
                  name: envoy.retry_priorities.previous_priorities
                  typed_config:
                    '@type': type.googleapis.com/envoy.extensions.retry.priority.previous_priorities.v3.PreviousPrioritiesConfig
                    update_frequency: 1
              timeout: 3s
  public:
    virtual_hosts:
      shop/web:
        routes:
          (order):
          - loop
          - web/0
          idempotent: (removed)
          other: (removed)
          web/0:
            match:
              prefix: /
            name: web/0
            request_headers_to_remove:
            - x-gtm-service
            - x-gtm-subset
            route:
              cluster: shop/web|egress
              idle_timeout: 300s
              priority: HIGH
              retry_policy:
                host_selection_retry_max_attempts: '5'
                num_retries: 2
                per_try_timeout: 1s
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
                retry_on: 5xx,retriable-headers
                retry_priority:
                  name: envoy.retry_priorities.previous_priorities
                  typed_config:
                    '@type': type.googleapis.com/envoy.extensions.retry.priority.previous_priorities.v3.PreviousPrioritiesConfig
                    update_frequency: 1
              timeout: 3s
