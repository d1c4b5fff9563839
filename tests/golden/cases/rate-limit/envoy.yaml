RouteConfiguration:
  egress:
    virtual_hosts:
      shop/web:
        routes:
          (order):
          - loop
          - tunnel
          - idempotent
          - other
          tunnel:
            direct_response:
              status: 403
            match:
              headers:
              - name: upgrade
                string_match:
                  safe_regex:
                    regex: (?i)spdy/3\.1|tcp|derp|tailscale\-control\-protocol
              prefix: /
            name: tunnel
        typed_per_filter_config:
          envoy.filters.http.local_ratelimit:
            '@type': type.googleapis.com/envoy.extensions.filters.http.local_ratelimit.v3.LocalRateLimit
            always_consume_default_token_bucket: false
            descriptors:
            - entries:
              - key: limit
                value: all
              token_bucket:
                fill_interval: 3s
                max_tokens: 667
                tokens_per_fill: 2000
            - entries:
              - key: limit
                value: each-user
              - key: x-user
              token_bucket:
                fill_interval: 1s
                max_tokens: 30
                tokens_per_fill: 10
            - entries:
              - key: limit
                value: each-user
              token_bucket:
                fill_interval: 1s
                max_tokens: 30
                tokens_per_fill: 10
            filter_enabled:
              default_value:
                numerator: 100
            filter_enforced:
              default_value:
                numerator: 100
            max_dynamic_descriptors: 10000
            rate_limited_as_resource_exhausted: true
            rate_limits:
            - actions:
              - generic_key:
                  descriptor_key: limit
                  descriptor_value: all
            - actions:
              - generic_key:
                  descriptor_key: limit
                  descriptor_value: each-user
              - request_headers:
                  descriptor_key: x-user
                  header_name: x-user
                  skip_if_absent: true
            stat_prefix: limits
            status:
              code: TooManyRequests
            token_bucket:
              fill_interval: 1s
              max_tokens: 4294967295
              tokens_per_fill: 4294967295
  ingress:
    virtual_hosts:
      shop/web:
        routes:
          (order):
          - tunnel
          - local
          tunnel:
            direct_response:
              status: 403
            match:
              headers:
              - name: upgrade
                string_match:
                  safe_regex:
                    regex: (?i)spdy/3\.1|tcp|derp|tailscale\-control\-protocol
              prefix: /
            name: tunnel
  public:
    virtual_hosts:
      shop/web:
        typed_per_filter_config:
          envoy.filters.http.local_ratelimit:
            '@type': type.googleapis.com/envoy.extensions.filters.http.local_ratelimit.v3.LocalRateLimit
            always_consume_default_token_bucket: false
            descriptors:
            - entries:
              - key: limit
                value: all
              token_bucket:
                fill_interval: 3s
                max_tokens: 667
                tokens_per_fill: 2000
            - entries:
              - key: limit
                value: each-user
              - key: x-user
              token_bucket:
                fill_interval: 1s
                max_tokens: 30
                tokens_per_fill: 10
            - entries:
              - key: limit
                value: each-user
              token_bucket:
                fill_interval: 1s
                max_tokens: 30
                tokens_per_fill: 10
            filter_enabled:
              default_value:
                numerator: 100
            filter_enforced:
              default_value:
                numerator: 100
            max_dynamic_descriptors: 10000
            rate_limited_as_resource_exhausted: true
            rate_limits:
            - actions:
              - generic_key:
                  descriptor_key: limit
                  descriptor_value: all
            - actions:
              - generic_key:
                  descriptor_key: limit
                  descriptor_value: each-user
              - request_headers:
                  descriptor_key: x-user
                  header_name: x-user
                  skip_if_absent: true
            stat_prefix: limits
            status:
              code: TooManyRequests
            token_bucket:
              fill_interval: 1s
              max_tokens: 4294967295
              tokens_per_fill: 4294967295
