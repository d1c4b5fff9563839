shop/web:
  telemetry:
    client:
      declared_logs_and_metrics:
      - collector:
          host: otel.example
          port: 4317
        provider: otel
        target: gtm_access_log
      - provider: stdout-json
        target: /dev/stdout
      enabled_logs_and_metrics:
      - collector:
          host: otel.example
          port: 4317
        provider: otel
        target: gtm_access_log
      - provider: stdout-json
        target: /dev/stdout
    server:
      declared_logs_and_metrics:
      - collector:
          host: otel.example
          port: 4317
        provider: otel
        target: gtm_access_log
      - provider: stdout-json
        target: /dev/stdout
      enabled_logs_and_metrics:
      - collector:
          host: otel.example
          port: 4317
        provider: otel
        target: gtm_access_log
      - provider: stdout-json
        target: /dev/stdout
