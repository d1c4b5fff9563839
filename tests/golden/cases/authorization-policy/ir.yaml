shop/web:
  ports:
    '[0]':
      security:
        requests:
          deny:
          - condition:
              All:
              - attribute: HEADER
                header_or_claim_path:
                - :method
                match_type: regex
                match_value: (?i:POST)
              - attribute: PATH
                match_type: prefix
                match_value: /admin/
            name: shop/web
