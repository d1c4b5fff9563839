shop/web:
  hosts:
    attached:
    - unowned.example.org
  ports:
    '[0]':
      http_routes:
      - hosts:
        - unowned.example.org
        rules:
        - destinations:
          - service: shop/web
            weight: 2
          - service: null
          - service: null
          matches:
          - headers:
            - name: :method
              value_match:
                kind: exact
                value: POST
            on_egress_listener: false
            path:
              kind: segments
              value: /
          missing_destination_status: 500
          name: web/0
          split:
          - shop/web
