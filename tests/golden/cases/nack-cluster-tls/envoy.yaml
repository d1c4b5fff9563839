Cluster:
  shop/web|egress:
    transport_socket_matches:
      plaintext:
        transport_socket:
          name: envoy.transport_sockets.tls
          typed_config:
            '@type': type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext
            common_tls_context:
              validation_context:
                verify_certificate_hash:
                - '0000000000000000000000000000000000000000000000000000000000000000'
  shop/web|local:
    transport_socket:
      name: envoy.transport_sockets.tls
      typed_config:
        '@type': type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext
        common_tls_context:
          validation_context:
            verify_certificate_hash:
            - '0000000000000000000000000000000000000000000000000000000000000000'
NACKs:
- documents: []
  message: 'Invalid path: /missing/ca.pem'
  type: type.googleapis.com/envoy.config.cluster.v3.Cluster
