shop/web:
  telemetry:
    client:
      known:
      - provider: stdout-json
        target: /dev/stdout
        when: response.code >= 400
      told:
      - provider: stdout-json
        target: /dev/stdout
        when: response.code >= 400
    server:
      known:
      - provider: stdout-json
        target: /dev/stdout
        when: response.code >= 400
      told:
      - provider: stdout-json
        target: /dev/stdout
        when: response.code >= 400
