shop/web:
  ports:
    '[0]':
      http_routes:
      - hosts:
        - web.example.com
        rules:
        - destinations:
          - service: shop/web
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
          session:
            cookie_or_header_name: site
            max_age_s: 3600
  session_persistence:
    clusters:
    - ap
    - eu
    - us
    sessions:
    - cookie_or_header_name: site
      max_age_s: 3600
