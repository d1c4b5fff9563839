NACKs:
- documents:
  - GlobalService/shop/web
  message: regex is too large
  type: type.googleapis.com/envoy.config.route.v3.RouteConfiguration
RouteConfiguration:
  egress:
    virtual_hosts:
      shop/web:
        typed_per_filter_config:
          gtm.access:
            '@type': type.googleapis.com/envoy.extensions.filters.http.rbac.v3.RBACPerRoute
            rbac:
              matcher:
                matcher_list:
                  matchers:
                  - on_match:
                      action:
                        name: shop/admin
                        typed_config:
                          '@type': type.googleapis.com/envoy.config.rbac.v3.Action
                          action: DENY
                          name: shop/admin
                    predicate:
                      single_predicate:
                        input:
                          name: header
                          typed_config:
                            '@type': type.googleapis.com/envoy.type.matcher.v3.HttpRequestHeaderMatchInput
                            header_name: :method
                        value_match:
                          safe_regex:
                            google_re2: {}
                            regex: (?i:DELETE)
                on_no_match:
                  action:
                    name: nothing-fits
                    typed_config:
                      '@type': type.googleapis.com/envoy.config.rbac.v3.Action
                      name: nothing-fits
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
        typed_per_filter_config:
          gtm.access:
            '@type': type.googleapis.com/envoy.extensions.filters.http.rbac.v3.RBACPerRoute
            rbac:
              matcher:
                matcher_list:
                  matchers:
                  - on_match:
                      action:
                        name: shop/admin
                        typed_config:
                          '@type': type.googleapis.com/envoy.config.rbac.v3.Action
                          action: DENY
                          name: shop/admin
                    predicate:
                      single_predicate:
                        input:
                          name: header
                          typed_config:
                            '@type': type.googleapis.com/envoy.type.matcher.v3.HttpRequestHeaderMatchInput
                            header_name: :method
                        value_match:
                          safe_regex:
                            google_re2: {}
                            regex: (?i:DELETE)
                on_no_match:
                  action:
                    name: nothing-fits
                    typed_config:
                      '@type': type.googleapis.com/envoy.config.rbac.v3.Action
                      name: nothing-fits
  public:
    virtual_hosts:
      shop/web:
        typed_per_filter_config:
          gtm.access:
            '@type': type.googleapis.com/envoy.extensions.filters.http.rbac.v3.RBACPerRoute
            rbac:
              matcher:
                matcher_list:
                  matchers:
                  - on_match:
                      action:
                        name: shop/admin
                        typed_config:
                          '@type': type.googleapis.com/envoy.config.rbac.v3.Action
                          action: DENY
                          name: shop/admin
                    predicate:
                      single_predicate:
                        input:
                          name: header
                          typed_config:
                            '@type': type.googleapis.com/envoy.type.matcher.v3.HttpRequestHeaderMatchInput
                            header_name: :method
                        value_match:
                          safe_regex:
                            google_re2: {}
                            regex: (?i:DELETE)
                on_no_match:
                  action:
                    name: nothing-fits
                    typed_config:
                      '@type': type.googleapis.com/envoy.config.rbac.v3.Action
                      name: nothing-fits
