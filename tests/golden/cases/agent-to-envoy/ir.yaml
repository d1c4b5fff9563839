shop/web:
  telemetry:
    client:
      declared_records:
      - collector:
          host: otel.example
          port: 4317
        provider: otel
        target: gtm_access_log
      - provider: stdout-json
        target: /dev/stdout
      enabled_records:
      - collector:
          host: otel.example
          port: 4317
        provider: otel
        target: gtm_access_log
      - provider: stdout-json
        target: /dev/stdout
    server:
      declared_records:
      - collector:
          host: otel.example
          port: 4317
        provider: otel
        target: gtm_access_log
      - provider: stdout-json
        target: /dev/stdout
      enabled_records:
      - collector:
          host: otel.example
          port: 4317
        provider: otel
        target: gtm_access_log
      - provider: stdout-json
        target: /dev/stdout
