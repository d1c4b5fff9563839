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
                kind: regex
                text: (?i:POST)
              - attribute: PATH
                kind: prefix
                text: /admin/
            name: shop/web
