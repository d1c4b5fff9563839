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
          session:
            max_age_s: 3600
            name: site
  session_persistence:
    clusters:
    - ap
    - eu
    - us
    sessions:
    - max_age_s: 3600
      name: site
