shop/web:
  telemetry:
    client:
      known:
      - collector:
          host: otel.example
          port: 4317
        provider: otel
        target: gtm_access_log
      - provider: stdout-json
        target: /dev/stdout
      told:
      - collector:
          host: otel.example
          port: 4317
        provider: otel
        target: gtm_access_log
      - provider: stdout-json
        target: /dev/stdout
    server:
      known:
      - collector:
          host: otel.example
          port: 4317
        provider: otel
        target: gtm_access_log
      - provider: stdout-json
        target: /dev/stdout
      told:
      - collector:
          host: otel.example
          port: 4317
        provider: otel
        target: gtm_access_log
      - provider: stdout-json
        target: /dev/stdout
