shop/web:
  ports:
    '[0]':
      security:
        requests:
          deny:
          - condition:
              All:
              - attribute: HEADER
                key:
                - :method
                match_type: regex
                match_value: (?i:POST)
              - attribute: PATH
                match_type: prefix
                match_value: /admin/
            name: shop/web
