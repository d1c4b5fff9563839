Cluster:
  keys|issuer.example:443:
    connect_timeout: 5s
    dns_lookup_family: ALL
    load_assignment:
      cluster_name: keys|issuer.example:443
      endpoints:
      - lb_endpoints:
        - endpoint:
            address:
              socket_address:
                address: issuer.example
                port_value: 443
    name: keys|issuer.example:443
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
                exact: issuer.example
              san_type: DNS
            trusted_ca:
              filename: /etc/ssl/certs/ca-certificates.crt
        sni: issuer.example
    type: LOGICAL_DNS
Listener:
  egress:
    filter_chains:
      '[0]':
        filters:
          envoy.filters.network.http_connection_manager:
            typed_config:
              http_filters:
                (order):
                - envoy.filters.http.health_check
                - envoy.filters.http.cors
                - gtm.jwt shop/web
                - gtm.jwt
                - gtm.access.path
                - gtm.access.foreseen
                - gtm.access
                - envoy.filters.http.fault
                - envoy.filters.http.local_ratelimit
                - gtm.wildcard_host
                - gtm.wildcard_target
                - envoy.filters.http.router
                gtm.jwt shop/web:
                  name: gtm.jwt shop/web
                  typed_config:
                    '@type': type.googleapis.com/envoy.extensions.filters.http.jwt_authn.v3.JwtAuthentication
                    bypass_cors_preflight: true
                    providers:
                      shop/web/0:
                        audiences:
                        - web
                        clear_route_cache: true
                        forward: true
                        issuer: https://issuer.example
                        normalize_payload_in_metadata:
                          space_delimited_claims:
                          - permission
                          - scope
                        payload_in_metadata: token
                        remote_jwks:
                          async_fetch:
                            fast_listener: true
                          cache_duration: 300s
                          http_uri:
                            cluster: keys|issuer.example:443
                            timeout: 5s
                            uri: https://issuer.example/keys
                    requirement_map:
                      sound:
                        requires_any:
                          requirements:
                          - provider_name: shop/web/0
                          - allow_missing: {}
  ingress:
    filter_chains:
      '[0]':
        filters:
          envoy.filters.network.http_connection_manager:
            typed_config:
              http_filters:
                (order):
                - gtm.cut
                - envoy.filters.http.health_check
                - envoy.filters.http.rbac
                - gtm.jwt shop/web
                - gtm.jwt
                - gtm.access
                - envoy.filters.http.local_ratelimit
                - envoy.filters.http.router
                gtm.jwt shop/web:
                  name: gtm.jwt shop/web
                  typed_config:
                    '@type': type.googleapis.com/envoy.extensions.filters.http.jwt_authn.v3.JwtAuthentication
                    bypass_cors_preflight: true
                    providers:
                      shop/web/0:
                        audiences:
                        - web
                        issuer: https://issuer.example
                        normalize_payload_in_metadata:
                          space_delimited_claims:
                          - permission
                          - scope
                        payload_in_metadata: token
                        remote_jwks:
                          async_fetch:
                            fast_listener: true
                          cache_duration: 300s
                          http_uri:
                            cluster: keys|issuer.example:443
                            timeout: 5s
                            uri: https://issuer.example/keys
                    requirement_map:
                      sound:
                        requires_any:
                          requirements:
                          - provider_name: shop/web/0
                          - allow_missing: {}
  public:
    filter_chains:
      '[0]':
        filters:
          envoy.filters.network.http_connection_manager:
            typed_config:
              http_filters:
                (order):
                - envoy.filters.http.health_check
                - envoy.filters.http.ip_tagging
                - envoy.filters.http.cors
                - gtm.jwt shop/web
                - gtm.jwt
                - gtm.access.path
                - gtm.access.foreseen
                - gtm.access
                - envoy.filters.http.fault
                - envoy.filters.http.local_ratelimit
                - envoy.filters.http.router
                gtm.jwt shop/web:
                  name: gtm.jwt shop/web
                  typed_config:
                    '@type': type.googleapis.com/envoy.extensions.filters.http.jwt_authn.v3.JwtAuthentication
                    bypass_cors_preflight: true
                    providers:
                      shop/web/0:
                        audiences:
                        - web
                        clear_route_cache: true
                        forward: true
                        issuer: https://issuer.example
                        normalize_payload_in_metadata:
                          space_delimited_claims:
                          - permission
                          - scope
                        payload_in_metadata: token
                        remote_jwks:
                          async_fetch:
                            fast_listener: true
                          cache_duration: 300s
                          http_uri:
                            cluster: keys|issuer.example:443
                            timeout: 5s
                            uri: https://issuer.example/keys
                    requirement_map:
                      sound:
                        requires_any:
                          requirements:
                          - provider_name: shop/web/0
                          - allow_missing: {}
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
              gtm.jwt shop/web:
                '@type': type.googleapis.com/envoy.extensions.filters.http.jwt_authn.v3.PerRouteConfig
                requirement_name: sound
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
              gtm.jwt shop/web:
                '@type': type.googleapis.com/envoy.extensions.filters.http.jwt_authn.v3.PerRouteConfig
                requirement_name: sound
        typed_per_filter_config:
          gtm.jwt shop/web:
            '@type': type.googleapis.com/envoy.extensions.filters.http.jwt_authn.v3.PerRouteConfig
            requirement_name: sound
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
          gtm.jwt shop/web:
            '@type': type.googleapis.com/envoy.extensions.filters.http.jwt_authn.v3.PerRouteConfig
            requirement_name: sound
  public:
    virtual_hosts:
      shop/web:
        typed_per_filter_config:
          gtm.jwt shop/web:
            '@type': type.googleapis.com/envoy.extensions.filters.http.jwt_authn.v3.PerRouteConfig
            requirement_name: sound
