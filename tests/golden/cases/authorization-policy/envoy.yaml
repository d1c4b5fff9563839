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
          loop:
            typed_per_filter_config:
              gtm.access:
                '@type': type.googleapis.com/envoy.extensions.filters.http.rbac.v3.RBACPerRoute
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
        typed_per_filter_config:
          gtm.access:
            '@type': type.googleapis.com/envoy.extensions.filters.http.rbac.v3.RBACPerRoute
            rbac:
              matcher:
                matcher_list:
                  matchers:
                  - on_match:
                      action:
                        name: shop/web
                        typed_config:
                          '@type': type.googleapis.com/envoy.config.rbac.v3.Action
                          action: DENY
                          name: shop/web
                    predicate:
                      and_matcher:
                        predicate:
                        - single_predicate:
                            input:
                              name: header
                              typed_config:
                                '@type': type.googleapis.com/envoy.type.matcher.v3.HttpRequestHeaderMatchInput
                                header_name: :method
                            value_match:
                              safe_regex:
                                google_re2: {}
                                regex: (?i:POST)
                        - or_matcher:
                            predicate:
                            - single_predicate:
                                input:
                                  name: path
                                  typed_config:
                                    '@type': type.googleapis.com/envoy.type.matcher.v3.HttpRequestHeaderMatchInput
                                    header_name: :path
                                value_match:
                                  safe_regex:
                                    google_re2: {}
                                    regex: (?:(?i:(?:(?:(?:;|%3[bB])[!"$-.0->@-~]*)?(?:[/\\]|%2[fF]|%5[cC]))+(?:a|%41|%61)(?:d|%44|%64)(?:m|%4d|%6d)(?:i|%49|%69)(?:n|%4e|%6e)(?:(?:(?:;|%3[bB])[!"$-.0->@-~]*)?(?:[/\\]|%2[fF]|%5[cC]))+[^?#]*))(?:[?#]\C*)?
                            - single_predicate:
                                input:
                                  name: path
                                  typed_config:
                                    '@type': type.googleapis.com/envoy.type.matcher.v3.HttpRequestHeaderMatchInput
                                    header_name: :path
                                value_match:
                                  safe_regex:
                                    google_re2: {}
                                    regex: (?:[^?#]*(?:[/\\]|%2[fF]|%5[cC])(?:\.|%2[eE]){1,2}(?:(?:(?:[/\\]|%2[fF]|%5[cC])|(?:;|%3[bB]))[^?#]*)?)(?:[?#]\C*)?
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
                        name: shop/web
                        typed_config:
                          '@type': type.googleapis.com/envoy.config.rbac.v3.Action
                          action: DENY
                          name: shop/web
                    predicate:
                      and_matcher:
                        predicate:
                        - single_predicate:
                            input:
                              name: header
                              typed_config:
                                '@type': type.googleapis.com/envoy.type.matcher.v3.HttpRequestHeaderMatchInput
                                header_name: :method
                            value_match:
                              safe_regex:
                                google_re2: {}
                                regex: (?i:POST)
                        - or_matcher:
                            predicate:
                            - single_predicate:
                                input:
                                  name: path
                                  typed_config:
                                    '@type': type.googleapis.com/envoy.type.matcher.v3.HttpRequestHeaderMatchInput
                                    header_name: :path
                                value_match:
                                  safe_regex:
                                    google_re2: {}
                                    regex: (?:(?i:(?:(?:(?:;|%3[bB])[!"$-.0->@-~]*)?(?:[/\\]|%2[fF]|%5[cC]))+(?:a|%41|%61)(?:d|%44|%64)(?:m|%4d|%6d)(?:i|%49|%69)(?:n|%4e|%6e)(?:(?:(?:;|%3[bB])[!"$-.0->@-~]*)?(?:[/\\]|%2[fF]|%5[cC]))+[^?#]*))(?:[?#]\C*)?
                            - single_predicate:
                                input:
                                  name: path
                                  typed_config:
                                    '@type': type.googleapis.com/envoy.type.matcher.v3.HttpRequestHeaderMatchInput
                                    header_name: :path
                                value_match:
                                  safe_regex:
                                    google_re2: {}
                                    regex: (?:[^?#]*(?:[/\\]|%2[fF]|%5[cC])(?:\.|%2[eE]){1,2}(?:(?:(?:[/\\]|%2[fF]|%5[cC])|(?:;|%3[bB]))[^?#]*)?)(?:[?#]\C*)?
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
                        name: shop/web
                        typed_config:
                          '@type': type.googleapis.com/envoy.config.rbac.v3.Action
                          action: DENY
                          name: shop/web
                    predicate:
                      and_matcher:
                        predicate:
                        - single_predicate:
                            input:
                              name: header
                              typed_config:
                                '@type': type.googleapis.com/envoy.type.matcher.v3.HttpRequestHeaderMatchInput
                                header_name: :method
                            value_match:
                              safe_regex:
                                google_re2: {}
                                regex: (?i:POST)
                        - or_matcher:
                            predicate:
                            - single_predicate:
                                input:
                                  name: path
                                  typed_config:
                                    '@type': type.googleapis.com/envoy.type.matcher.v3.HttpRequestHeaderMatchInput
                                    header_name: :path
                                value_match:
                                  safe_regex:
                                    google_re2: {}
                                    regex: (?:(?i:(?:(?:(?:;|%3[bB])[!"$-.0->@-~]*)?(?:[/\\]|%2[fF]|%5[cC]))+(?:a|%41|%61)(?:d|%44|%64)(?:m|%4d|%6d)(?:i|%49|%69)(?:n|%4e|%6e)(?:(?:(?:;|%3[bB])[!"$-.0->@-~]*)?(?:[/\\]|%2[fF]|%5[cC]))+[^?#]*))(?:[?#]\C*)?
                            - single_predicate:
                                input:
                                  name: path
                                  typed_config:
                                    '@type': type.googleapis.com/envoy.type.matcher.v3.HttpRequestHeaderMatchInput
                                    header_name: :path
                                value_match:
                                  safe_regex:
                                    google_re2: {}
                                    regex: (?:[^?#]*(?:[/\\]|%2[fF]|%5[cC])(?:\.|%2[eE]){1,2}(?:(?:(?:[/\\]|%2[fF]|%5[cC])|(?:;|%3[bB]))[^?#]*)?)(?:[?#]\C*)?
                on_no_match:
                  action:
                    name: nothing-fits
                    typed_config:
                      '@type': type.googleapis.com/envoy.config.rbac.v3.Action
                      name: nothing-fits
Sidecar enforced-selectors:
  Sidecar enforced-selectors: {}
