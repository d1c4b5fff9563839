shop/web:
  telemetry:
    client:
      declared_logs_and_metrics:
      - metrics:
        - name: REQUEST_COUNT
          tags:
          - - response_flags
            - ''
        reporter: destination
      - metrics:
        - name: REQUEST_COUNT
          tags:
          - - response_flags
            - ''
        reporter: source
      enabled_logs_and_metrics:
      - metrics:
        - name: REQUEST_COUNT
          tags:
          - - response_flags
            - ''
        reporter: destination
      - metrics:
        - name: REQUEST_COUNT
          tags:
          - - response_flags
            - ''
        reporter: source
    server:
      declared_logs_and_metrics:
      - metrics:
        - name: REQUEST_COUNT
          tags:
          - - response_flags
            - ''
        reporter: destination
      enabled_logs_and_metrics:
      - metrics:
        - name: REQUEST_COUNT
          tags:
          - - response_flags
            - ''
        reporter: destination
