shop/web:
  telemetry:
    client:
      connection_metrics:
      - metrics:
        - name: TCP_OPENED_CONNECTIONS
          tags:
          - - response_flags
            - ''
        - name: TCP_CLOSED_CONNECTIONS
          tags:
          - - response_flags
            - ''
        - name: TCP_SENT_BYTES
          tags:
          - - response_flags
            - ''
        - name: TCP_RECEIVED_BYTES
          tags:
          - - response_flags
            - ''
        reporter: source
      - metrics:
        - name: TCP_OPENED_CONNECTIONS
          tags:
          - - response_flags
            - ''
        - name: TCP_CLOSED_CONNECTIONS
          tags:
          - - response_flags
            - ''
        - name: TCP_SENT_BYTES
          tags:
          - - response_flags
            - ''
        - name: TCP_RECEIVED_BYTES
          tags:
          - - response_flags
            - ''
        reporter: destination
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
      connection_metrics:
      - metrics:
        - name: TCP_OPENED_CONNECTIONS
          tags:
          - - response_flags
            - ''
        - name: TCP_CLOSED_CONNECTIONS
          tags:
          - - response_flags
            - ''
        - name: TCP_SENT_BYTES
          tags:
          - - response_flags
            - ''
        - name: TCP_RECEIVED_BYTES
          tags:
          - - response_flags
            - ''
        reporter: destination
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
