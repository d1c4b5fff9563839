shop/web:
  telemetry:
    client:
      known:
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
      told:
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
      known:
      - metrics:
        - name: REQUEST_COUNT
          tags:
          - - response_flags
            - ''
        reporter: destination
      told:
      - metrics:
        - name: REQUEST_COUNT
          tags:
          - - response_flags
            - ''
        reporter: destination
