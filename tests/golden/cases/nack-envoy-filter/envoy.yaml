Listener:
  egress:
    filter_chains:
      '[0]':
        filters:
          envoy.filters.network.http_connection_manager:
            typed_config:
              via: gateway
    metadata:
      filter_metadata:
        gtm.footprints:
          EnvoyFilter/istio-system/via: HttpConnectionManager.via
        gtm.patches:
          EnvoyFilter/istio-system/via: 6d1c3793f7ad6d4f
  ingress:
    filter_chains:
      '[0]':
        filters:
          envoy.filters.network.http_connection_manager:
            typed_config:
              via: gateway
    metadata:
      filter_metadata:
        gtm.footprints:
          EnvoyFilter/istio-system/via: HttpConnectionManager.via
        gtm.patches:
          EnvoyFilter/istio-system/via: 6d1c3793f7ad6d4f
  public:
    filter_chains:
      '[0]':
        filters:
          envoy.filters.network.http_connection_manager:
            typed_config:
              via: gateway
    metadata:
      filter_metadata:
        gtm.footprints:
          EnvoyFilter/istio-system/via: HttpConnectionManager.via
        gtm.patches:
          EnvoyFilter/istio-system/via: 6d1c3793f7ad6d4f
NACKs:
- documents:
  - EnvoyFilter/istio-system/timeout
  message: invalid server name
  type: type.googleapis.com/envoy.config.listener.v3.Listener
