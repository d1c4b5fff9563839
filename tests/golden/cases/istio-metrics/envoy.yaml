Listener:
  egress:
    filter_chains:
      '[0]':
        filters:
          envoy.filters.network.http_connection_manager:
            typed_config:
              access_log:
                '[0]':
                  filter:
                    extension_filter:
                      name: envoy.access_loggers.extension_filters.cel
                      typed_config:
                        '@type': type.googleapis.com/envoy.extensions.access_loggers.filters.cel.v3.ExpressionFilter
                        expression: '''metrics-66d7fba0'' in xds.virtual_host_metadata.filter_metadata[''gtm.telemetry'']'
                  name: envoy.access_loggers.stats
                  typed_config:
                    '@type': type.googleapis.com/envoy.extensions.access_loggers.stats.v3.Config
                    counters:
                    - stat:
                        name: istio_requests_total
                        tags:
                        - name: reporter
                          value_format: source
                        - name: source_workload
                          value_format: '%CEL(''gtm.caller'' in metadata.filter_metadata && ''workload'' in metadata.filter_metadata[''gtm.caller'']
                            && metadata.filter_metadata[''gtm.caller''][''workload''].matches(''^spiffe://[^/]+/ns/[^/]+/sa/([^/]+)$'')
                            ? re.capture(metadata.filter_metadata[''gtm.caller''][''workload''], ''spiffe://[^/]+/ns/[^/]+/sa/([^/]+)'')
                            : ''unknown'')%'
                        - name: source_workload_namespace
                          value_format: '%CEL(''gtm.caller'' in metadata.filter_metadata && ''workload'' in metadata.filter_metadata[''gtm.caller'']
                            && metadata.filter_metadata[''gtm.caller''][''workload''].matches(''^spiffe://[^/]+/ns/([^/]+)/sa/[^/]+$'')
                            ? re.capture(metadata.filter_metadata[''gtm.caller''][''workload''], ''spiffe://[^/]+/ns/([^/]+)/sa/[^/]+'')
                            : ''unknown'')%'
                        - name: source_cluster
                          value_format: '%CEL(xds.node.cluster)%'
                        - name: destination_workload
                          value_format: '%CEL(has(xds.cluster_name) && xds.cluster_name in xds.virtual_host_metadata.filter_metadata
                            ? xds.virtual_host_metadata.filter_metadata[xds.cluster_name][''workload''] : ''unknown'')%'
                        - name: destination_workload_namespace
                          value_format: '%CEL(has(xds.cluster_name) && xds.cluster_name in xds.virtual_host_metadata.filter_metadata
                            ? xds.virtual_host_metadata.filter_metadata[xds.cluster_name][''namespace''] : ''unknown'')%'
                        - name: destination_service
                          value_format: '%CEL(has(xds.cluster_name) && xds.cluster_name in xds.virtual_host_metadata.filter_metadata
                            ? xds.virtual_host_metadata.filter_metadata[xds.cluster_name][''host''] : ''unknown'')%'
                        - name: destination_service_name
                          value_format: '%CEL(has(xds.cluster_name) && xds.cluster_name in xds.virtual_host_metadata.filter_metadata
                            ? xds.virtual_host_metadata.filter_metadata[xds.cluster_name][''name''] : ''unknown'')%'
                        - name: destination_service_namespace
                          value_format: '%CEL(has(xds.cluster_name) && xds.cluster_name in xds.virtual_host_metadata.filter_metadata
                            ? xds.virtual_host_metadata.filter_metadata[xds.cluster_name][''namespace''] : ''unknown'')%'
                        - name: destination_version
                          value_format: '%CEL(has(xds.cluster_name) && xds.cluster_name in xds.virtual_host_metadata.filter_metadata
                            ? xds.virtual_host_metadata.filter_metadata[xds.cluster_name][''version''] : ''unknown'')%'
                        - name: destination_cluster
                          value_format: '%CEL(!has(xds.upstream_host_metadata) ? ''unknown'' : xds.upstream_host_metadata.filter_metadata[''envoy.transport_socket_match''][''gw'']
                            == ''@local'' ? xds.node.cluster : xds.upstream_host_metadata.filter_metadata[''envoy.transport_socket_match''][''gw''])%'
                        - name: request_protocol
                          value_format: '%CEL(''content-type'' in request.headers && request.headers[''content-type''].startsWith(''application/grpc'')
                            ? ''grpc'' : ''http'')%'
                        - name: response_code
                          value_format: '%RESPONSE_CODE%'
                        - name: grpc_response_status
                          value_format: '%CEL(''content-type'' in request.headers && request.headers[''content-type''].startsWith(''application/grpc'')
                            && response.grpc_status in [0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16]
                            ? response.grpc_status : '''')%'
                        - name: connection_security_policy
                          value_format: unknown
                        - name: source_principal
                          value_format: '%CEL(''gtm.caller'' in metadata.filter_metadata && ''workload'' in metadata.filter_metadata[''gtm.caller'']
                            ? metadata.filter_metadata[''gtm.caller''][''workload''] : ''unknown'')%'
                        - name: source_canonical_service
                          value_format: '%CEL(''gtm.caller'' in metadata.filter_metadata && ''workload'' in metadata.filter_metadata[''gtm.caller'']
                            && metadata.filter_metadata[''gtm.caller''][''workload''].matches(''^spiffe://[^/]+/ns/[^/]+/sa/([^/]+)$'')
                            ? re.capture(metadata.filter_metadata[''gtm.caller''][''workload''], ''spiffe://[^/]+/ns/[^/]+/sa/([^/]+)'')
                            : ''unknown'')%'
                        - name: source_canonical_revision
                          value_format: latest
                        - name: destination_canonical_service
                          value_format: '%CEL(has(xds.cluster_name) && xds.cluster_name in xds.virtual_host_metadata.filter_metadata
                            ? xds.virtual_host_metadata.filter_metadata[xds.cluster_name][''workload''] : ''unknown'')%'
                        - name: destination_canonical_revision
                          value_format: '%CEL((has(xds.cluster_name) && xds.cluster_name in xds.virtual_host_metadata.filter_metadata
                            ? xds.virtual_host_metadata.filter_metadata[xds.cluster_name][''version''] : ''unknown'')
                            != ''unknown'' ? (has(xds.cluster_name) && xds.cluster_name in xds.virtual_host_metadata.filter_metadata
                            ? xds.virtual_host_metadata.filter_metadata[xds.cluster_name][''version''] : ''unknown'')
                            : ''latest'')%'
                      value_fixed: '1'
                    stat_prefix: wasmcustom
                '[1]':
                  filter:
                    extension_filter:
                      name: envoy.access_loggers.extension_filters.cel
                      typed_config:
                        '@type': type.googleapis.com/envoy.extensions.access_loggers.filters.cel.v3.ExpressionFilter
                        expression: '''metrics-73be5cec'' in xds.virtual_host_metadata.filter_metadata[''gtm.telemetry'']
                          && (xds.upstream_host_metadata.filter_metadata[''envoy.transport_socket_match''][''gw'']
                          == ''@local'')'
                  name: envoy.access_loggers.stats
                  typed_config:
                    '@type': type.googleapis.com/envoy.extensions.access_loggers.stats.v3.Config
                    counters:
                    - stat:
                        name: istio_requests_total
                        tags:
                        - name: reporter
                          value_format: destination
                        - name: source_workload
                          value_format: '%CEL(''gtm.caller'' in metadata.filter_metadata && ''workload'' in metadata.filter_metadata[''gtm.caller'']
                            && metadata.filter_metadata[''gtm.caller''][''workload''].matches(''^spiffe://[^/]+/ns/[^/]+/sa/([^/]+)$'')
                            ? re.capture(metadata.filter_metadata[''gtm.caller''][''workload''], ''spiffe://[^/]+/ns/[^/]+/sa/([^/]+)'')
                            : ''unknown'')%'
                        - name: source_workload_namespace
                          value_format: '%CEL(''gtm.caller'' in metadata.filter_metadata && ''workload'' in metadata.filter_metadata[''gtm.caller'']
                            && metadata.filter_metadata[''gtm.caller''][''workload''].matches(''^spiffe://[^/]+/ns/([^/]+)/sa/[^/]+$'')
                            ? re.capture(metadata.filter_metadata[''gtm.caller''][''workload''], ''spiffe://[^/]+/ns/([^/]+)/sa/[^/]+'')
                            : ''unknown'')%'
                        - name: source_cluster
                          value_format: '%CEL(xds.node.cluster)%'
                        - name: destination_workload
                          value_format: '%CEL(has(xds.cluster_name) && xds.cluster_name in xds.virtual_host_metadata.filter_metadata
                            ? xds.virtual_host_metadata.filter_metadata[xds.cluster_name][''workload''] : ''unknown'')%'
                        - name: destination_workload_namespace
                          value_format: '%CEL(has(xds.cluster_name) && xds.cluster_name in xds.virtual_host_metadata.filter_metadata
                            ? xds.virtual_host_metadata.filter_metadata[xds.cluster_name][''namespace''] : ''unknown'')%'
                        - name: destination_service
                          value_format: '%CEL(has(xds.cluster_name) && xds.cluster_name in xds.virtual_host_metadata.filter_metadata
                            ? xds.virtual_host_metadata.filter_metadata[xds.cluster_name][''host''] : ''unknown'')%'
                        - name: destination_service_name
                          value_format: '%CEL(has(xds.cluster_name) && xds.cluster_name in xds.virtual_host_metadata.filter_metadata
                            ? xds.virtual_host_metadata.filter_metadata[xds.cluster_name][''name''] : ''unknown'')%'
                        - name: destination_service_namespace
                          value_format: '%CEL(has(xds.cluster_name) && xds.cluster_name in xds.virtual_host_metadata.filter_metadata
                            ? xds.virtual_host_metadata.filter_metadata[xds.cluster_name][''namespace''] : ''unknown'')%'
                        - name: destination_version
                          value_format: '%CEL(has(xds.cluster_name) && xds.cluster_name in xds.virtual_host_metadata.filter_metadata
                            ? xds.virtual_host_metadata.filter_metadata[xds.cluster_name][''version''] : ''unknown'')%'
                        - name: destination_cluster
                          value_format: '%CEL(xds.node.cluster)%'
                        - name: request_protocol
                          value_format: '%CEL(''content-type'' in request.headers && request.headers[''content-type''].startsWith(''application/grpc'')
                            ? ''grpc'' : ''http'')%'
                        - name: response_code
                          value_format: '%RESPONSE_CODE%'
                        - name: grpc_response_status
                          value_format: '%CEL(''content-type'' in request.headers && request.headers[''content-type''].startsWith(''application/grpc'')
                            && response.grpc_status in [0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16]
                            ? response.grpc_status : '''')%'
                        - name: connection_security_policy
                          value_format: '%CEL(connection.mtls ? ''mutual_tls'' : ''none'')%'
                        - name: source_principal
                          value_format: '%CEL(''gtm.caller'' in metadata.filter_metadata && ''workload'' in metadata.filter_metadata[''gtm.caller'']
                            ? metadata.filter_metadata[''gtm.caller''][''workload''] : ''unknown'')%'
                        - name: source_canonical_service
                          value_format: '%CEL(''gtm.caller'' in metadata.filter_metadata && ''workload'' in metadata.filter_metadata[''gtm.caller'']
                            && metadata.filter_metadata[''gtm.caller''][''workload''].matches(''^spiffe://[^/]+/ns/[^/]+/sa/([^/]+)$'')
                            ? re.capture(metadata.filter_metadata[''gtm.caller''][''workload''], ''spiffe://[^/]+/ns/[^/]+/sa/([^/]+)'')
                            : ''unknown'')%'
                        - name: source_canonical_revision
                          value_format: latest
                        - name: destination_canonical_service
                          value_format: '%CEL(has(xds.cluster_name) && xds.cluster_name in xds.virtual_host_metadata.filter_metadata
                            ? xds.virtual_host_metadata.filter_metadata[xds.cluster_name][''workload''] : ''unknown'')%'
                        - name: destination_canonical_revision
                          value_format: '%CEL((has(xds.cluster_name) && xds.cluster_name in xds.virtual_host_metadata.filter_metadata
                            ? xds.virtual_host_metadata.filter_metadata[xds.cluster_name][''version''] : ''unknown'')
                            != ''unknown'' ? (has(xds.cluster_name) && xds.cluster_name in xds.virtual_host_metadata.filter_metadata
                            ? xds.virtual_host_metadata.filter_metadata[xds.cluster_name][''version''] : ''unknown'')
                            : ''latest'')%'
                      value_fixed: '1'
                    stat_prefix: wasmcustom
                '[2]':
                  filter:
                    and_filter:
                      filters:
                      - response_flag_filter:
                          flags:
                          - UT
                          - SI
                      - duration_filter:
                          comparison:
                            op: LE
                            value:
                              default_value: 32800
                      - extension_filter:
                          name: envoy.access_loggers.extension_filters.cel
                          typed_config:
                            '@type': type.googleapis.com/envoy.extensions.access_loggers.filters.cel.v3.ExpressionFilter
                            expression: response.code_details == 'response_timeout' || (response.code_details ==
                              'stream_idle_timeout' && response.code == 504)
                      - extension_filter:
                          name: envoy.access_loggers.extension_filters.cel
                          typed_config:
                            '@type': type.googleapis.com/envoy.extensions.access_loggers.filters.cel.v3.ExpressionFilter
                            expression: xds.upstream_host_metadata.filter_metadata['envoy.transport_socket_match']['gw']
                              == '@local'
                  name: envoy.access_loggers.stats
                  typed_config:
                    '@type': type.googleapis.com/envoy.extensions.access_loggers.stats.v3.Config
                    counters:
                    - stat:
                        name: errors
                        tags:
                        - name: gtm_series
                          value_format: local:%UPSTREAM_CLUSTER_RAW%
                      value_fixed: '1'
                    stat_prefix: gtm_attempts
                envoy.access_loggers.stats: (removed)
  ingress:
    filter_chains:
      '[0]':
        filters:
          envoy.filters.network.http_connection_manager:
            typed_config:
              access_log:
                '[0]':
                  filter:
                    extension_filter:
                      name: envoy.access_loggers.extension_filters.cel
                      typed_config:
                        '@type': type.googleapis.com/envoy.extensions.access_loggers.filters.cel.v3.ExpressionFilter
                        expression: '''metrics-73be5cec'' in xds.virtual_host_metadata.filter_metadata[''gtm.telemetry'']'
                  name: envoy.access_loggers.stats
                  typed_config:
                    '@type': type.googleapis.com/envoy.extensions.access_loggers.stats.v3.Config
                    counters:
                    - stat:
                        name: istio_requests_total
                        tags:
                        - name: reporter
                          value_format: destination
                        - name: source_workload
                          value_format: '%CEL(''gtm.caller'' in metadata.filter_metadata && ''workload'' in metadata.filter_metadata[''gtm.caller'']
                            && connection.requested_server_name.endsWith(''.gateway.gtm.internal'') && xds.virtual_host_name.contains(''/'')
                            && metadata.filter_metadata[''gtm.caller''][''workload''].matches(''^spiffe://[^/]+/ns/[^/]+/sa/([^/]+)$'')
                            ? re.capture(metadata.filter_metadata[''gtm.caller''][''workload''], ''spiffe://[^/]+/ns/[^/]+/sa/([^/]+)'')
                            : ''unknown'')%'
                        - name: source_workload_namespace
                          value_format: '%CEL(''gtm.caller'' in metadata.filter_metadata && ''workload'' in metadata.filter_metadata[''gtm.caller'']
                            && connection.requested_server_name.endsWith(''.gateway.gtm.internal'') && xds.virtual_host_name.contains(''/'')
                            && metadata.filter_metadata[''gtm.caller''][''workload''].matches(''^spiffe://[^/]+/ns/([^/]+)/sa/[^/]+$'')
                            ? re.capture(metadata.filter_metadata[''gtm.caller''][''workload''], ''spiffe://[^/]+/ns/([^/]+)/sa/[^/]+'')
                            : ''unknown'')%'
                        - name: source_cluster
                          value_format: '%CEL(connection.mtls && ''x-gtm-source'' in request.headers && connection.uri_san_peer_certificate.contains(''/gtm/gateway/'')
                            && connection.uri_san_peer_certificate.endsWith(request.headers[''x-gtm-source'']) ?
                            request.headers[''x-gtm-source''] : connection.mtls && ''x-gtm-source'' in request.headers
                            && connection.uri_san_peer_certificate.contains(''/gtm/gateway/'') && has(xds.cluster_name)
                            && ''gtm.forwarding'' in xds.virtual_host_metadata.filter_metadata && (!has(xds.upstream_host_metadata)
                            || xds.upstream_host_metadata.filter_metadata[''envoy.transport_socket_match''][''gw'']
                            == ''@local'') ? re.capture(connection.uri_san_peer_certificate, ''.*/(.*)'') : ''unknown'')%'
                        - name: destination_workload
                          value_format: '%CEL(has(xds.cluster_name) && xds.cluster_name in xds.virtual_host_metadata.filter_metadata
                            ? xds.virtual_host_metadata.filter_metadata[xds.cluster_name][''workload''] : has(xds.cluster_name)
                            && ''gtm.forwarding'' in xds.virtual_host_metadata.filter_metadata && (!has(xds.upstream_host_metadata)
                            || xds.upstream_host_metadata.filter_metadata[''envoy.transport_socket_match''][''gw'']
                            == ''@local'') ? xds.virtual_host_metadata.filter_metadata[''gtm.forwarding''][xds.cluster_name][''workload'']
                            : ''unknown'')%'
                        - name: destination_workload_namespace
                          value_format: '%CEL(has(xds.cluster_name) && xds.cluster_name in xds.virtual_host_metadata.filter_metadata
                            ? xds.virtual_host_metadata.filter_metadata[xds.cluster_name][''namespace''] : has(xds.cluster_name)
                            && ''gtm.forwarding'' in xds.virtual_host_metadata.filter_metadata && (!has(xds.upstream_host_metadata)
                            || xds.upstream_host_metadata.filter_metadata[''envoy.transport_socket_match''][''gw'']
                            == ''@local'') ? xds.virtual_host_metadata.filter_metadata[''gtm.forwarding''][xds.cluster_name][''namespace'']
                            : ''unknown'')%'
                        - name: destination_service
                          value_format: '%CEL(has(xds.cluster_name) && xds.cluster_name in xds.virtual_host_metadata.filter_metadata
                            ? xds.virtual_host_metadata.filter_metadata[xds.cluster_name][''host''] : has(xds.cluster_name)
                            && ''gtm.forwarding'' in xds.virtual_host_metadata.filter_metadata && (!has(xds.upstream_host_metadata)
                            || xds.upstream_host_metadata.filter_metadata[''envoy.transport_socket_match''][''gw'']
                            == ''@local'') ? xds.virtual_host_metadata.filter_metadata[''gtm.forwarding''][xds.cluster_name][''host'']
                            : ''unknown'')%'
                        - name: destination_service_name
                          value_format: '%CEL(has(xds.cluster_name) && xds.cluster_name in xds.virtual_host_metadata.filter_metadata
                            ? xds.virtual_host_metadata.filter_metadata[xds.cluster_name][''name''] : has(xds.cluster_name)
                            && ''gtm.forwarding'' in xds.virtual_host_metadata.filter_metadata && (!has(xds.upstream_host_metadata)
                            || xds.upstream_host_metadata.filter_metadata[''envoy.transport_socket_match''][''gw'']
                            == ''@local'') ? xds.virtual_host_metadata.filter_metadata[''gtm.forwarding''][xds.cluster_name][''name'']
                            : ''unknown'')%'
                        - name: destination_service_namespace
                          value_format: '%CEL(has(xds.cluster_name) && xds.cluster_name in xds.virtual_host_metadata.filter_metadata
                            ? xds.virtual_host_metadata.filter_metadata[xds.cluster_name][''namespace''] : has(xds.cluster_name)
                            && ''gtm.forwarding'' in xds.virtual_host_metadata.filter_metadata && (!has(xds.upstream_host_metadata)
                            || xds.upstream_host_metadata.filter_metadata[''envoy.transport_socket_match''][''gw'']
                            == ''@local'') ? xds.virtual_host_metadata.filter_metadata[''gtm.forwarding''][xds.cluster_name][''namespace'']
                            : ''unknown'')%'
                        - name: destination_version
                          value_format: '%CEL(has(xds.cluster_name) && xds.cluster_name in xds.virtual_host_metadata.filter_metadata
                            ? xds.virtual_host_metadata.filter_metadata[xds.cluster_name][''version''] : has(xds.cluster_name)
                            && ''gtm.forwarding'' in xds.virtual_host_metadata.filter_metadata && (!has(xds.upstream_host_metadata)
                            || xds.upstream_host_metadata.filter_metadata[''envoy.transport_socket_match''][''gw'']
                            == ''@local'') ? xds.virtual_host_metadata.filter_metadata[''gtm.forwarding''][xds.cluster_name][''version'']
                            : ''unknown'')%'
                        - name: destination_cluster
                          value_format: '%CEL(xds.node.cluster)%'
                        - name: request_protocol
                          value_format: '%CEL(''content-type'' in request.headers && request.headers[''content-type''].startsWith(''application/grpc'')
                            ? ''grpc'' : ''http'')%'
                        - name: response_code
                          value_format: '%RESPONSE_CODE%'
                        - name: grpc_response_status
                          value_format: '%CEL(''content-type'' in request.headers && request.headers[''content-type''].startsWith(''application/grpc'')
                            && response.grpc_status in [0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16]
                            ? response.grpc_status : '''')%'
                        - name: connection_security_policy
                          value_format: '%CEL(connection.mtls ? ''mutual_tls'' : ''none'')%'
                        - name: source_principal
                          value_format: '%CEL(''gtm.caller'' in metadata.filter_metadata && ''workload'' in metadata.filter_metadata[''gtm.caller'']
                            && connection.requested_server_name.endsWith(''.gateway.gtm.internal'') && xds.virtual_host_name.contains(''/'')
                            ? metadata.filter_metadata[''gtm.caller''][''workload''] : ''unknown'')%'
                        - name: source_canonical_service
                          value_format: '%CEL(''gtm.caller'' in metadata.filter_metadata && ''workload'' in metadata.filter_metadata[''gtm.caller'']
                            && connection.requested_server_name.endsWith(''.gateway.gtm.internal'') && xds.virtual_host_name.contains(''/'')
                            && metadata.filter_metadata[''gtm.caller''][''workload''].matches(''^spiffe://[^/]+/ns/[^/]+/sa/([^/]+)$'')
                            ? re.capture(metadata.filter_metadata[''gtm.caller''][''workload''], ''spiffe://[^/]+/ns/[^/]+/sa/([^/]+)'')
                            : ''unknown'')%'
                        - name: source_canonical_revision
                          value_format: latest
                        - name: destination_canonical_service
                          value_format: '%CEL(has(xds.cluster_name) && xds.cluster_name in xds.virtual_host_metadata.filter_metadata
                            ? xds.virtual_host_metadata.filter_metadata[xds.cluster_name][''workload''] : has(xds.cluster_name)
                            && ''gtm.forwarding'' in xds.virtual_host_metadata.filter_metadata && (!has(xds.upstream_host_metadata)
                            || xds.upstream_host_metadata.filter_metadata[''envoy.transport_socket_match''][''gw'']
                            == ''@local'') ? xds.virtual_host_metadata.filter_metadata[''gtm.forwarding''][xds.cluster_name][''workload'']
                            : ''unknown'')%'
                        - name: destination_canonical_revision
                          value_format: '%CEL((has(xds.cluster_name) && xds.cluster_name in xds.virtual_host_metadata.filter_metadata
                            ? xds.virtual_host_metadata.filter_metadata[xds.cluster_name][''version''] : has(xds.cluster_name)
                            && ''gtm.forwarding'' in xds.virtual_host_metadata.filter_metadata && (!has(xds.upstream_host_metadata)
                            || xds.upstream_host_metadata.filter_metadata[''envoy.transport_socket_match''][''gw'']
                            == ''@local'') ? xds.virtual_host_metadata.filter_metadata[''gtm.forwarding''][xds.cluster_name][''version'']
                            : ''unknown'') != ''unknown'' ? (has(xds.cluster_name) && xds.cluster_name in xds.virtual_host_metadata.filter_metadata
                            ? xds.virtual_host_metadata.filter_metadata[xds.cluster_name][''version''] : has(xds.cluster_name)
                            && ''gtm.forwarding'' in xds.virtual_host_metadata.filter_metadata && (!has(xds.upstream_host_metadata)
                            || xds.upstream_host_metadata.filter_metadata[''envoy.transport_socket_match''][''gw'']
                            == ''@local'') ? xds.virtual_host_metadata.filter_metadata[''gtm.forwarding''][xds.cluster_name][''version'']
                            : ''unknown'') : ''latest'')%'
                      value_fixed: '1'
                    stat_prefix: wasmcustom
                '[1]':
                  filter:
                    and_filter:
                      filters:
                      - response_flag_filter:
                          flags:
                          - UT
                          - SI
                      - duration_filter:
                          comparison:
                            op: LE
                            value:
                              default_value: 32800
                      - extension_filter:
                          name: envoy.access_loggers.extension_filters.cel
                          typed_config:
                            '@type': type.googleapis.com/envoy.extensions.access_loggers.filters.cel.v3.ExpressionFilter
                            expression: response.code_details == 'response_timeout' || (response.code_details ==
                              'stream_idle_timeout' && response.code == 504)
                  name: envoy.access_loggers.stats
                  typed_config:
                    '@type': type.googleapis.com/envoy.extensions.access_loggers.stats.v3.Config
                    counters:
                    - stat:
                        name: errors
                        tags:
                        - name: gtm_series
                          value_format: east-west:%UPSTREAM_CLUSTER_RAW%
                      value_fixed: '1'
                    stat_prefix: gtm_attempts
                envoy.access_loggers.stats: (removed)
  public:
    filter_chains:
      '[0]':
        filters:
          envoy.filters.network.http_connection_manager:
            typed_config:
              access_log:
                '[0]':
                  filter:
                    extension_filter:
                      name: envoy.access_loggers.extension_filters.cel
                      typed_config:
                        '@type': type.googleapis.com/envoy.extensions.access_loggers.filters.cel.v3.ExpressionFilter
                        expression: '''metrics-66d7fba0'' in xds.virtual_host_metadata.filter_metadata[''gtm.telemetry'']'
                  name: envoy.access_loggers.stats
                  typed_config:
                    '@type': type.googleapis.com/envoy.extensions.access_loggers.stats.v3.Config
                    counters:
                    - stat:
                        name: istio_requests_total
                        tags:
                        - name: reporter
                          value_format: source
                        - name: source_workload
                          value_format: '%CEL(''gtm.caller'' in metadata.filter_metadata && ''workload'' in metadata.filter_metadata[''gtm.caller'']
                            && metadata.filter_metadata[''gtm.caller''][''workload''].matches(''^spiffe://[^/]+/ns/[^/]+/sa/([^/]+)$'')
                            ? re.capture(metadata.filter_metadata[''gtm.caller''][''workload''], ''spiffe://[^/]+/ns/[^/]+/sa/([^/]+)'')
                            : ''unknown'')%'
                        - name: source_workload_namespace
                          value_format: '%CEL(''gtm.caller'' in metadata.filter_metadata && ''workload'' in metadata.filter_metadata[''gtm.caller'']
                            && metadata.filter_metadata[''gtm.caller''][''workload''].matches(''^spiffe://[^/]+/ns/([^/]+)/sa/[^/]+$'')
                            ? re.capture(metadata.filter_metadata[''gtm.caller''][''workload''], ''spiffe://[^/]+/ns/([^/]+)/sa/[^/]+'')
                            : ''unknown'')%'
                        - name: source_cluster
                          value_format: '%CEL(xds.node.cluster)%'
                        - name: destination_workload
                          value_format: '%CEL(has(xds.cluster_name) && xds.cluster_name in xds.virtual_host_metadata.filter_metadata
                            ? xds.virtual_host_metadata.filter_metadata[xds.cluster_name][''workload''] : ''unknown'')%'
                        - name: destination_workload_namespace
                          value_format: '%CEL(has(xds.cluster_name) && xds.cluster_name in xds.virtual_host_metadata.filter_metadata
                            ? xds.virtual_host_metadata.filter_metadata[xds.cluster_name][''namespace''] : ''unknown'')%'
                        - name: destination_service
                          value_format: '%CEL(has(xds.cluster_name) && xds.cluster_name in xds.virtual_host_metadata.filter_metadata
                            ? xds.virtual_host_metadata.filter_metadata[xds.cluster_name][''host''] : ''unknown'')%'
                        - name: destination_service_name
                          value_format: '%CEL(has(xds.cluster_name) && xds.cluster_name in xds.virtual_host_metadata.filter_metadata
                            ? xds.virtual_host_metadata.filter_metadata[xds.cluster_name][''name''] : ''unknown'')%'
                        - name: destination_service_namespace
                          value_format: '%CEL(has(xds.cluster_name) && xds.cluster_name in xds.virtual_host_metadata.filter_metadata
                            ? xds.virtual_host_metadata.filter_metadata[xds.cluster_name][''namespace''] : ''unknown'')%'
                        - name: destination_version
                          value_format: '%CEL(has(xds.cluster_name) && xds.cluster_name in xds.virtual_host_metadata.filter_metadata
                            ? xds.virtual_host_metadata.filter_metadata[xds.cluster_name][''version''] : ''unknown'')%'
                        - name: destination_cluster
                          value_format: '%CEL(!has(xds.upstream_host_metadata) ? ''unknown'' : xds.upstream_host_metadata.filter_metadata[''envoy.transport_socket_match''][''gw'']
                            == ''@local'' ? xds.node.cluster : xds.upstream_host_metadata.filter_metadata[''envoy.transport_socket_match''][''gw''])%'
                        - name: request_protocol
                          value_format: '%CEL(''content-type'' in request.headers && request.headers[''content-type''].startsWith(''application/grpc'')
                            ? ''grpc'' : ''http'')%'
                        - name: response_code
                          value_format: '%RESPONSE_CODE%'
                        - name: grpc_response_status
                          value_format: '%CEL(''content-type'' in request.headers && request.headers[''content-type''].startsWith(''application/grpc'')
                            && response.grpc_status in [0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16]
                            ? response.grpc_status : '''')%'
                        - name: connection_security_policy
                          value_format: unknown
                        - name: source_principal
                          value_format: '%CEL(''gtm.caller'' in metadata.filter_metadata && ''workload'' in metadata.filter_metadata[''gtm.caller'']
                            ? metadata.filter_metadata[''gtm.caller''][''workload''] : ''unknown'')%'
                        - name: source_canonical_service
                          value_format: '%CEL(''gtm.caller'' in metadata.filter_metadata && ''workload'' in metadata.filter_metadata[''gtm.caller'']
                            && metadata.filter_metadata[''gtm.caller''][''workload''].matches(''^spiffe://[^/]+/ns/[^/]+/sa/([^/]+)$'')
                            ? re.capture(metadata.filter_metadata[''gtm.caller''][''workload''], ''spiffe://[^/]+/ns/[^/]+/sa/([^/]+)'')
                            : ''unknown'')%'
                        - name: source_canonical_revision
                          value_format: latest
                        - name: destination_canonical_service
                          value_format: '%CEL(has(xds.cluster_name) && xds.cluster_name in xds.virtual_host_metadata.filter_metadata
                            ? xds.virtual_host_metadata.filter_metadata[xds.cluster_name][''workload''] : ''unknown'')%'
                        - name: destination_canonical_revision
                          value_format: '%CEL((has(xds.cluster_name) && xds.cluster_name in xds.virtual_host_metadata.filter_metadata
                            ? xds.virtual_host_metadata.filter_metadata[xds.cluster_name][''version''] : ''unknown'')
                            != ''unknown'' ? (has(xds.cluster_name) && xds.cluster_name in xds.virtual_host_metadata.filter_metadata
                            ? xds.virtual_host_metadata.filter_metadata[xds.cluster_name][''version''] : ''unknown'')
                            : ''latest'')%'
                      value_fixed: '1'
                    stat_prefix: wasmcustom
                '[1]':
                  filter:
                    extension_filter:
                      name: envoy.access_loggers.extension_filters.cel
                      typed_config:
                        '@type': type.googleapis.com/envoy.extensions.access_loggers.filters.cel.v3.ExpressionFilter
                        expression: '''metrics-73be5cec'' in xds.virtual_host_metadata.filter_metadata[''gtm.telemetry'']
                          && (xds.upstream_host_metadata.filter_metadata[''envoy.transport_socket_match''][''gw'']
                          == ''@local'')'
                  name: envoy.access_loggers.stats
                  typed_config:
                    '@type': type.googleapis.com/envoy.extensions.access_loggers.stats.v3.Config
                    counters:
                    - stat:
                        name: istio_requests_total
                        tags:
                        - name: reporter
                          value_format: destination
                        - name: source_workload
                          value_format: '%CEL(''gtm.caller'' in metadata.filter_metadata && ''workload'' in metadata.filter_metadata[''gtm.caller'']
                            && metadata.filter_metadata[''gtm.caller''][''workload''].matches(''^spiffe://[^/]+/ns/[^/]+/sa/([^/]+)$'')
                            ? re.capture(metadata.filter_metadata[''gtm.caller''][''workload''], ''spiffe://[^/]+/ns/[^/]+/sa/([^/]+)'')
                            : ''unknown'')%'
                        - name: source_workload_namespace
                          value_format: '%CEL(''gtm.caller'' in metadata.filter_metadata && ''workload'' in metadata.filter_metadata[''gtm.caller'']
                            && metadata.filter_metadata[''gtm.caller''][''workload''].matches(''^spiffe://[^/]+/ns/([^/]+)/sa/[^/]+$'')
                            ? re.capture(metadata.filter_metadata[''gtm.caller''][''workload''], ''spiffe://[^/]+/ns/([^/]+)/sa/[^/]+'')
                            : ''unknown'')%'
                        - name: source_cluster
                          value_format: '%CEL(xds.node.cluster)%'
                        - name: destination_workload
                          value_format: '%CEL(has(xds.cluster_name) && xds.cluster_name in xds.virtual_host_metadata.filter_metadata
                            ? xds.virtual_host_metadata.filter_metadata[xds.cluster_name][''workload''] : ''unknown'')%'
                        - name: destination_workload_namespace
                          value_format: '%CEL(has(xds.cluster_name) && xds.cluster_name in xds.virtual_host_metadata.filter_metadata
                            ? xds.virtual_host_metadata.filter_metadata[xds.cluster_name][''namespace''] : ''unknown'')%'
                        - name: destination_service
                          value_format: '%CEL(has(xds.cluster_name) && xds.cluster_name in xds.virtual_host_metadata.filter_metadata
                            ? xds.virtual_host_metadata.filter_metadata[xds.cluster_name][''host''] : ''unknown'')%'
                        - name: destination_service_name
                          value_format: '%CEL(has(xds.cluster_name) && xds.cluster_name in xds.virtual_host_metadata.filter_metadata
                            ? xds.virtual_host_metadata.filter_metadata[xds.cluster_name][''name''] : ''unknown'')%'
                        - name: destination_service_namespace
                          value_format: '%CEL(has(xds.cluster_name) && xds.cluster_name in xds.virtual_host_metadata.filter_metadata
                            ? xds.virtual_host_metadata.filter_metadata[xds.cluster_name][''namespace''] : ''unknown'')%'
                        - name: destination_version
                          value_format: '%CEL(has(xds.cluster_name) && xds.cluster_name in xds.virtual_host_metadata.filter_metadata
                            ? xds.virtual_host_metadata.filter_metadata[xds.cluster_name][''version''] : ''unknown'')%'
                        - name: destination_cluster
                          value_format: '%CEL(xds.node.cluster)%'
                        - name: request_protocol
                          value_format: '%CEL(''content-type'' in request.headers && request.headers[''content-type''].startsWith(''application/grpc'')
                            ? ''grpc'' : ''http'')%'
                        - name: response_code
                          value_format: '%RESPONSE_CODE%'
                        - name: grpc_response_status
                          value_format: '%CEL(''content-type'' in request.headers && request.headers[''content-type''].startsWith(''application/grpc'')
                            && response.grpc_status in [0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16]
                            ? response.grpc_status : '''')%'
                        - name: connection_security_policy
                          value_format: '%CEL(connection.mtls ? ''mutual_tls'' : ''none'')%'
                        - name: source_principal
                          value_format: '%CEL(''gtm.caller'' in metadata.filter_metadata && ''workload'' in metadata.filter_metadata[''gtm.caller'']
                            ? metadata.filter_metadata[''gtm.caller''][''workload''] : ''unknown'')%'
                        - name: source_canonical_service
                          value_format: '%CEL(''gtm.caller'' in metadata.filter_metadata && ''workload'' in metadata.filter_metadata[''gtm.caller'']
                            && metadata.filter_metadata[''gtm.caller''][''workload''].matches(''^spiffe://[^/]+/ns/[^/]+/sa/([^/]+)$'')
                            ? re.capture(metadata.filter_metadata[''gtm.caller''][''workload''], ''spiffe://[^/]+/ns/[^/]+/sa/([^/]+)'')
                            : ''unknown'')%'
                        - name: source_canonical_revision
                          value_format: latest
                        - name: destination_canonical_service
                          value_format: '%CEL(has(xds.cluster_name) && xds.cluster_name in xds.virtual_host_metadata.filter_metadata
                            ? xds.virtual_host_metadata.filter_metadata[xds.cluster_name][''workload''] : ''unknown'')%'
                        - name: destination_canonical_revision
                          value_format: '%CEL((has(xds.cluster_name) && xds.cluster_name in xds.virtual_host_metadata.filter_metadata
                            ? xds.virtual_host_metadata.filter_metadata[xds.cluster_name][''version''] : ''unknown'')
                            != ''unknown'' ? (has(xds.cluster_name) && xds.cluster_name in xds.virtual_host_metadata.filter_metadata
                            ? xds.virtual_host_metadata.filter_metadata[xds.cluster_name][''version''] : ''unknown'')
                            : ''latest'')%'
                      value_fixed: '1'
                    stat_prefix: wasmcustom
                '[2]':
                  filter:
                    and_filter:
                      filters:
                      - response_flag_filter:
                          flags:
                          - UT
                          - SI
                      - duration_filter:
                          comparison:
                            op: LE
                            value:
                              default_value: 32800
                      - extension_filter:
                          name: envoy.access_loggers.extension_filters.cel
                          typed_config:
                            '@type': type.googleapis.com/envoy.extensions.access_loggers.filters.cel.v3.ExpressionFilter
                            expression: response.code_details == 'response_timeout' || (response.code_details ==
                              'stream_idle_timeout' && response.code == 504)
                      - extension_filter:
                          name: envoy.access_loggers.extension_filters.cel
                          typed_config:
                            '@type': type.googleapis.com/envoy.extensions.access_loggers.filters.cel.v3.ExpressionFilter
                            expression: xds.upstream_host_metadata.filter_metadata['envoy.transport_socket_match']['gw']
                              == '@local'
                  name: envoy.access_loggers.stats
                  typed_config:
                    '@type': type.googleapis.com/envoy.extensions.access_loggers.stats.v3.Config
                    counters:
                    - stat:
                        name: errors
                        tags:
                        - name: gtm_series
                          value_format: public:%UPSTREAM_CLUSTER_RAW%
                      value_fixed: '1'
                    stat_prefix: gtm_attempts
                envoy.access_loggers.stats: (removed)
              http_filters:
                (order):
                - envoy.filters.http.health_check
                - envoy.filters.http.ip_tagging
                - envoy.filters.http.header_to_metadata
                - envoy.filters.http.cors
                - gtm.jwt.public
                - gtm.jwt.public.rerouted
                - gtm.jwt.headers
                - gtm.access.path
                - gtm.access.foreseen
                - gtm.access
                - envoy.filters.http.fault
                - envoy.filters.http.local_ratelimit
                - envoy.filters.http.router
                envoy.filters.http.header_to_metadata:
                  name: envoy.filters.http.header_to_metadata
                  typed_config:
                    '@type': type.googleapis.com/envoy.extensions.filters.http.header_to_metadata.v3.Config
                    request_rules:
                    - header: x-gtm-clients
                      on_header_missing:
                        key: locality
                        metadata_namespace: x-gtm-clients
                        value: eu
                      on_header_present:
                        key: locality
                        metadata_namespace: x-gtm-clients
RouteConfiguration:
  egress:
    virtual_hosts:
      shop/web:
        metadata:
          filter_metadata:
            gtm.telemetry:
              metrics-66d7fba0: true
              metrics-73be5cec: true
            shop/web|egress:
              host: web.shop.svc.cluster.local
              name: web
              namespace: shop
              version: unknown
              workload: web
  ingress:
    virtual_hosts:
      shop/web:
        metadata:
          filter_metadata:
            gtm.telemetry:
              metrics-73be5cec: true
            shop/web|local:
              host: web.shop.svc.cluster.local
              name: web
              namespace: shop
              version: unknown
              workload: web
  public:
    virtual_hosts:
      shop/web:
        metadata:
          filter_metadata:
            gtm.telemetry:
              metrics-66d7fba0: true
              metrics-73be5cec: true
            shop/web|egress:
              host: web.shop.svc.cluster.local
              name: web
              namespace: shop
              version: unknown
              workload: web
