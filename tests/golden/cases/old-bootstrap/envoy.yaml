Cluster:
  ap|peer: (removed)
  ap|peer-http1: (removed)
  eu|peer: (removed)
  eu|peer-http1: (removed)
  gtm-link-check: (removed)
  gtm-link-peers: (removed)
  gtm-links: (removed)
  shop/web|egress:
    transport_socket_matches:
      (order):
      - gw-ap
      - gw-eu
      - gw-us
      - plaintext
      gw-ap:
        match:
          gw: ap
        name: gw-ap
        transport_socket:
          name: envoy.transport_sockets.tls
          typed_config:
            '@type': type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext
            common_tls_context:
              tls_certificate_sds_secret_configs:
              - name: gateway:certificate
                sds_config:
                  ads: {}
                  resource_api_version: V3
              tls_params:
                tls_maximum_protocol_version: TLSv1_3
                tls_minimum_protocol_version: TLSv1_3
              validation_context_sds_secret_config:
                name: trust:ap
                sds_config:
                  ads: {}
                  resource_api_version: V3
            max_session_keys: 0
            sni: ap.gateway.gtm.internal
      gw-eu:
        match:
          gw: eu
        name: gw-eu
        transport_socket:
          name: envoy.transport_sockets.tls
          typed_config:
            '@type': type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext
            common_tls_context:
              tls_certificate_sds_secret_configs:
              - name: gateway:certificate
                sds_config:
                  ads: {}
                  resource_api_version: V3
              tls_params:
                tls_maximum_protocol_version: TLSv1_3
                tls_minimum_protocol_version: TLSv1_3
              validation_context_sds_secret_config:
                name: trust:eu
                sds_config:
                  ads: {}
                  resource_api_version: V3
            max_session_keys: 0
            sni: eu.gateway.gtm.internal
      gw-us:
        match:
          gw: us
        name: gw-us
        transport_socket:
          name: envoy.transport_sockets.tls
          typed_config:
            '@type': type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext
            common_tls_context:
              tls_certificate_sds_secret_configs:
              - name: gateway:certificate
                sds_config:
                  ads: {}
                  resource_api_version: V3
              tls_params:
                tls_maximum_protocol_version: TLSv1_3
                tls_minimum_protocol_version: TLSv1_3
              validation_context_sds_secret_config:
                name: trust:us
                sds_config:
                  ads: {}
                  resource_api_version: V3
            max_session_keys: 0
            sni: us.gateway.gtm.internal
      internal: (removed)
  us|peer: (removed)
  us|peer-http1: (removed)
ClusterLoadAssignment:
  gtm-metadata-pins:
    endpoints:
      '[0]':
        lb_endpoints:
          /dev/null/0f9d23b98c230b37: (removed)
          /dev/null/491c94c7ddf2d1bf: (removed)
          /dev/null/7451610124548e91: fallback=1.0 gw=ap reason=fallback
          /dev/null/8d2da7469ecaab92: fallback=2.0 gw=us reason=fallback
  shop/web|egress:
    endpoints:
      '[1]':
        lb_endpoints:
          '[0]':
            endpoint:
              address:
                envoy_internal_address: (removed)
                socket_address:
                  address: 192.0.2.3
                  port_value: 15443
            metadata:
              filter_metadata:
                envoy.transport_socket_match:
                  address: (removed)
                  via: (removed)
      '[2]':
        lb_endpoints:
          '[0]':
            endpoint:
              address:
                envoy_internal_address: (removed)
                socket_address:
                  address: 192.0.2.2
                  port_value: 15443
            metadata:
              filter_metadata:
                envoy.transport_socket_match:
                  address: (removed)
                  via: (removed)
Listener:
  ap|peer: (removed)
  egress:
    filter_chains:
      '[0]':
        filters:
          envoy.filters.network.http_connection_manager:
            typed_config:
              access_log: (removed)
              http_filters:
                envoy.filters.http.router:
                  typed_config:
                    upstream_log: (removed)
                    upstream_log_options: (removed)
  eu|peer: (removed)
  gtm-link-check: (removed)
  gtm-links: (removed)
  ingress:
    filter_chains:
      '[0]':
        filters:
          envoy.filters.network.http_connection_manager:
            typed_config:
              access_log: (removed)
              http_filters:
                envoy.filters.http.router:
                  typed_config:
                    upstream_log: (removed)
                    upstream_log_options: (removed)
      '[1]':
        filters:
          (order):
          - gtm.peers
          - gtm.set_filter_state
          - gtm.tcp_proxy
          gtm.set_filter_state:
            name: gtm.set_filter_state
            typed_config:
              '@type': type.googleapis.com/envoy.extensions.filters.network.set_filter_state.v3.Config
              on_new_connection:
              - format_string:
                  text_format_source:
                    inline_string: '%REQUESTED_SERVER_NAME%|local'
                object_key: envoy.tcp_proxy.cluster
          gtm.tcp_proxy:
            typed_config:
              access_log: (removed)
              access_log_options: (removed)
  public:
    filter_chains:
      '[0]':
        filters:
          envoy.filters.network.http_connection_manager:
            typed_config:
              access_log: (removed)
              http_filters:
                envoy.filters.http.router:
                  typed_config:
                    upstream_log: (removed)
                    upstream_log_options: (removed)
  us|peer: (removed)
