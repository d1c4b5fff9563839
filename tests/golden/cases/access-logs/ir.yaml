shop/web:
  telemetry:
    client:
      declared_logs_and_metrics:
      - provider: stdout-json
        target: /dev/stdout
        when: response.code >= 400
      enabled_logs_and_metrics:
      - provider: stdout-json
        target: /dev/stdout
        when: response.code >= 400
    server:
      declared_logs_and_metrics:
      - provider: stdout-json
        target: /dev/stdout
        when: response.code >= 400
      enabled_logs_and_metrics:
      - provider: stdout-json
        target: /dev/stdout
        when: response.code >= 400
