shop/web:
  telemetry:
    client:
      declared_records:
      - provider: stdout-json
        target: /dev/stdout
        when: response.code >= 400
      enabled_records:
      - provider: stdout-json
        target: /dev/stdout
        when: response.code >= 400
    server:
      declared_records:
      - provider: stdout-json
        target: /dev/stdout
        when: response.code >= 400
      enabled_records:
      - provider: stdout-json
        target: /dev/stdout
        when: response.code >= 400
