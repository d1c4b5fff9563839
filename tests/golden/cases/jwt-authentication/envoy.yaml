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
          gtm.jwt.egress:
            '@type': type.googleapis.com/envoy.extensions.filters.http.jwt_authn.v3.PerRouteConfig
            requirement_name: '[shop/web]'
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
          gtm.jwt.ingress:
            '@type': type.googleapis.com/envoy.extensions.filters.http.jwt_authn.v3.PerRouteConfig
            requirement_name: '[shop/web]'
  public:
    virtual_hosts:
      shop/web:
        typed_per_filter_config:
          gtm.jwt shop/web:
            '@type': type.googleapis.com/envoy.extensions.filters.http.jwt_authn.v3.PerRouteConfig
            requirement_name: sound
          gtm.jwt.public:
            '@type': type.googleapis.com/envoy.extensions.filters.http.jwt_authn.v3.PerRouteConfig
            requirement_name: '[shop/web]'
Sidecar enforced-selectors:
  Sidecar enforced-selectors: {}
TypedExtensionConfig:
  gtm.jwt.egress:
    typed_config:
      providers:
        shop/web/0 [shop/web]0:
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
            cache_duration: 300s
            http_uri:
              cluster: keys|issuer.example:443
              timeout: 5s
              uri: https://issuer.example/keys
      requirement_map:
        '[shop/web]':
          requires_any:
            requirements:
            - provider_name: shop/web/0 [shop/web]0
            - allow_missing: {}
  gtm.jwt.ingress:
    typed_config:
      providers:
        shop/web/0 [shop/web]0:
          audiences:
          - web
          forward: true
          issuer: https://issuer.example
          normalize_payload_in_metadata:
            space_delimited_claims:
            - permission
            - scope
          payload_in_metadata: token
          remote_jwks:
            cache_duration: 300s
            http_uri:
              cluster: keys|issuer.example:443
              timeout: 5s
              uri: https://issuer.example/keys
      requirement_map:
        '[shop/web]':
          requires_any:
            requirements:
            - provider_name: shop/web/0 [shop/web]0
            - allow_missing: {}
  gtm.jwt.public:
    typed_config:
      providers:
        shop/web/0 [shop/web]0:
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
            cache_duration: 300s
            http_uri:
              cluster: keys|issuer.example:443
              timeout: 5s
              uri: https://issuer.example/keys
      requirement_map:
        '[shop/web]':
          requires_any:
            requirements:
            - provider_name: shop/web/0 [shop/web]0
            - allow_missing: {}
