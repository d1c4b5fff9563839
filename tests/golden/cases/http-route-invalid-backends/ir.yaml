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
          - egress: false
            headers:
            - name: :method
              text:
                kind: exact
                value: POST
            path:
              kind: segments
              value: /
          missing_destination_status: 500
          name: web/0
