shop/web:
  telemetry:
    client:
      declared_records:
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
      enabled_records:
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
      declared_records:
      - metrics:
        - name: REQUEST_COUNT
          tags:
          - - response_flags
            - ''
        reporter: destination
      enabled_records:
      - metrics:
        - name: REQUEST_COUNT
          tags:
          - - response_flags
            - ''
        reporter: destination
