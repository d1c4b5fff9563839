ClusterLoadAssignment:
  shop/web|egress:
    endpoints:
      '[0]':
        lb_endpoints:
        - endpoint:
            address:
              socket_address:
                address: 192.0.2.3
                port_value: 15443
            hostname: ap.gateway.gtm.internal
          load_balancing_weight: 1
          metadata:
            filter_metadata:
              envoy.transport_socket_match:
                gw: ap
              gtm:
                fallback: 1.0
                reason: fallback
        locality:
          region: ap
          sub_zone: '@ap'
          zone: (removed)
        metadata: (removed)
      '[1]':
        lb_endpoints:
          '[0]':
            endpoint:
              address:
                socket_address:
                  address: 192.0.2.2
              hostname: us.gateway.gtm.internal
            metadata:
              filter_metadata:
                envoy.transport_socket_match:
                  gw: us
                gtm:
                  fallback: 2.0
        locality:
          region: us
          sub_zone: '@us'
      '[2]': (removed)
  shop/web|local:
    cluster_name: shop/web|local
    policy:
      overprovisioning_factor: 100000
Listener:
  egress:
    address:
      socket_address:
        address: 10.0.0.1
        port_value: 15001
    filter_chains:
      '[0]':
        filters:
          envoy.filters.network.http_connection_manager:
            typed_config:
              http_filters:
                (order):
                - envoy.filters.http.health_check
                - envoy.filters.http.cors
                - gtm.jwt.egress
                - gtm.jwt.egress.rerouted
                - gtm.jwt.headers
                - gtm.wasm/shop/login
                - gtm.access.path
                - gtm.access.foreseen
                - gtm.access
                - envoy.filters.http.fault
                - envoy.filters.http.local_ratelimit
                - gtm.wildcard_host
                - gtm.wildcard_target
                - gtm.wasm.guard/shop/login
                - envoy.filters.http.router
                envoy.filters.http.cors:
                  disabled: true
                gtm.jwt: (removed)
                gtm.jwt.egress:
                  config_discovery:
                    config_source:
                      ads: {}
                      resource_api_version: V3
                    default_config:
                      '@type': type.googleapis.com/envoy.extensions.filters.http.jwt_authn.v3.JwtAuthentication
                    type_urls:
                    - type.googleapis.com/envoy.extensions.filters.http.jwt_authn.v3.JwtAuthentication
                  disabled: true
                  name: gtm.jwt.egress
                gtm.jwt.egress.rerouted:
                  config_discovery:
                    config_source:
                      ads: {}
                      resource_api_version: V3
                    default_config:
                      '@type': type.googleapis.com/envoy.extensions.filters.http.jwt_authn.v3.JwtAuthentication
                    type_urls:
                    - type.googleapis.com/envoy.extensions.filters.http.jwt_authn.v3.JwtAuthentication
                  disabled: true
                  name: gtm.jwt.egress.rerouted
                gtm.jwt.headers:
                  disabled: true
                  name: gtm.jwt.headers
                  typed_config:
                    '@type': type.googleapis.com/envoy.extensions.filters.http.header_mutation.v3.HeaderMutation
                gtm.wasm.guard/shop/login:
                  disabled: true
                  name: gtm.wasm.guard/shop/login
                  typed_config:
                    '@type': type.googleapis.com/envoy.extensions.filters.http.fault.v3.HTTPFault
                    abort:
                      http_status: 503
                      percentage:
                        numerator: 100
                    abort_http_status_runtime: gtm.wasm.status
                    abort_percent_runtime: gtm.wasm.percent
                gtm.wasm/shop/login:
                  config_discovery:
                    config_source:
                      ads: {}
                      resource_api_version: V3
                    default_config:
                      '@type': type.googleapis.com/envoy.extensions.filters.http.fault.v3.HTTPFault
                      abort:
                        http_status: 503
                        percentage:
                          numerator: 100
                      abort_http_status_runtime: gtm.wasm.status
                      abort_percent_runtime: gtm.wasm.percent
                    type_urls:
                    - type.googleapis.com/envoy.extensions.filters.http.wasm.v3.Wasm
                    - type.googleapis.com/envoy.extensions.filters.http.fault.v3.HTTPFault
                  disabled: true
                  name: gtm.wasm/shop/login
              upgrade_configs:
                '[1]': (removed)
                '[2]': (removed)
                '[3]': (removed)
                '[4]': (removed)
              xff_num_trusted_hops: 1000000
  ingress:
    address:
      socket_address:
        address: 10.0.0.1
        port_value: 15443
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
                - gtm.jwt.ingress
                - gtm.jwt.headers
                - gtm.access
                - envoy.filters.http.local_ratelimit
                - envoy.filters.http.router
                envoy.filters.http.local_ratelimit:
                  disabled: true
                envoy.filters.http.rbac:
                  config_discovery:
                    config_source:
                      ads: {}
                      resource_api_version: V3
                    default_config:
                      '@type': type.googleapis.com/envoy.extensions.filters.http.rbac.v3.RBAC
                      rules: {}
                    type_urls:
                    - type.googleapis.com/envoy.extensions.filters.http.rbac.v3.RBAC
                  typed_config: (removed)
                gtm.access:
                  disabled: true
                gtm.cut:
                  disabled: true
                gtm.jwt: (removed)
                gtm.jwt.headers:
                  disabled: true
                  name: gtm.jwt.headers
                  typed_config:
                    '@type': type.googleapis.com/envoy.extensions.filters.http.header_mutation.v3.HeaderMutation
                gtm.jwt.ingress:
                  config_discovery:
                    config_source:
                      ads: {}
                      resource_api_version: V3
                    default_config:
                      '@type': type.googleapis.com/envoy.extensions.filters.http.jwt_authn.v3.JwtAuthentication
                    type_urls:
                    - type.googleapis.com/envoy.extensions.filters.http.jwt_authn.v3.JwtAuthentication
                  disabled: true
                  name: gtm.jwt.ingress
              original_ip_detection_extensions:
              - name: envoy.http.original_ip_detection.custom_header
                typed_config:
                  '@type': type.googleapis.com/envoy.extensions.http.original_ip_detection.custom_header.v3.CustomHeaderConfig
                  header_name: x-envoy-external-address
              - name: envoy.http.original_ip_detection.xff
                typed_config:
                  '@type': type.googleapis.com/envoy.extensions.http.original_ip_detection.xff.v3.XffConfig
                  skip_xff_append: true
      '[1]':
        filters:
          (order):
          - gtm.peers
          - gtm.set_filter_state
          - gtm.tcp_proxy
          gtm.peers:
            config_discovery:
              config_source:
                ads: {}
                resource_api_version: V3
              default_config:
                '@type': type.googleapis.com/envoy.extensions.filters.network.rbac.v3.RBAC
                rules: {}
                stat_prefix: gateways.
              type_urls:
              - type.googleapis.com/envoy.extensions.filters.network.rbac.v3.RBAC
            name: gtm.peers
          gtm.rbac: (removed)
  public: (removed)
RouteConfiguration:
  egress:
    virtual_hosts:
      shop/web:
        typed_per_filter_config:
          gtm.wasm/shop/login:
            '@type': type.googleapis.com/envoy.config.route.v3.FilterConfig
            config: {}
  ingress:
    virtual_hosts:
      shop/web:
        typed_per_filter_config:
          gtm.wasm/shop/login:
            '@type': type.googleapis.com/envoy.config.route.v3.FilterConfig
            config: {}
  public: (removed)
Secret:
  gateway:certificate:
    name: gateway:certificate
    tls_certificate:
      certificate_chain:
        inline_bytes: Y2VydGlmaWNhdGU=
      private_key:
        inline_bytes: a2V5
TypedExtensionConfig:
  envoy.filters.http.rbac:
    name: envoy.filters.http.rbac
    typed_config:
      '@type': type.googleapis.com/envoy.extensions.filters.http.rbac.v3.RBAC
      matcher:
        matcher_tree:
          exact_match_map:
            map:
              spiffe://ap.cluster.gtm.internal/gtm/gateway/ap:
                action:
                  name: gateway
                  typed_config:
                    '@type': type.googleapis.com/envoy.config.rbac.v3.Action
                    name: gateway
              spiffe://eu.cluster.gtm.internal/gtm/gateway/eu:
                action:
                  name: gateway
                  typed_config:
                    '@type': type.googleapis.com/envoy.config.rbac.v3.Action
                    name: gateway
              spiffe://us.cluster.gtm.internal/gtm/gateway/us:
                action:
                  name: gateway
                  typed_config:
                    '@type': type.googleapis.com/envoy.config.rbac.v3.Action
                    name: gateway
          input:
            name: envoy.matching.inputs.uri_san
            typed_config:
              '@type': type.googleapis.com/envoy.extensions.matching.common_inputs.ssl.v3.UriSanInput
        on_no_match:
          action:
            name: nobody-else
            typed_config:
              '@type': type.googleapis.com/envoy.config.rbac.v3.Action
              action: DENY
              name: nobody-else
  gtm.jwt.egress:
    name: gtm.jwt.egress
    typed_config:
      '@type': type.googleapis.com/envoy.extensions.filters.http.jwt_authn.v3.JwtAuthentication
      bypass_cors_preflight: true
  gtm.jwt.egress.rerouted:
    name: gtm.jwt.egress.rerouted
    typed_config:
      '@type': type.googleapis.com/envoy.extensions.filters.http.jwt_authn.v3.JwtAuthentication
      bypass_cors_preflight: true
  gtm.jwt.ingress:
    name: gtm.jwt.ingress
    typed_config:
      '@type': type.googleapis.com/envoy.extensions.filters.http.jwt_authn.v3.JwtAuthentication
      bypass_cors_preflight: true
  gtm.peers:
    name: gtm.peers
    typed_config:
      '@type': type.googleapis.com/envoy.extensions.filters.network.rbac.v3.RBAC
      matcher:
        matcher_tree:
          exact_match_map:
            map:
              spiffe://ap.cluster.gtm.internal/gtm/gateway/ap:
                action:
                  name: gateway
                  typed_config:
                    '@type': type.googleapis.com/envoy.config.rbac.v3.Action
                    name: gateway
              spiffe://eu.cluster.gtm.internal/gtm/gateway/eu:
                action:
                  name: gateway
                  typed_config:
                    '@type': type.googleapis.com/envoy.config.rbac.v3.Action
                    name: gateway
              spiffe://us.cluster.gtm.internal/gtm/gateway/us:
                action:
                  name: gateway
                  typed_config:
                    '@type': type.googleapis.com/envoy.config.rbac.v3.Action
                    name: gateway
          input:
            name: envoy.matching.inputs.uri_san
            typed_config:
              '@type': type.googleapis.com/envoy.extensions.matching.common_inputs.ssl.v3.UriSanInput
        on_no_match:
          action:
            name: nobody-else
            typed_config:
              '@type': type.googleapis.com/envoy.config.rbac.v3.Action
              action: DENY
              name: nobody-else
      stat_prefix: gateways.
  gtm.wasm/shop/login:
    name: gtm.wasm/shop/login
    typed_config:
      '@type': type.googleapis.com/envoy.extensions.filters.http.wasm.v3.Wasm
      config:
        configuration:
          '@type': type.googleapis.com/google.protobuf.StringValue
          value: '{"realm":"shop"}'
        name: gtm.wasm/shop/login
        root_id: oidc
        vm_config:
          code:
            local:
              inline_bytes: bW9kdWxl
          environment_variables:
            key_values:
              MODE: strict
          runtime: envoy.wasm.runtime.v8
          vm_id: shop/login
