shop/web:
  ports:
    '[0]':
      security:
        requests:
          deny:
          - name: shop/web
            when:
              All:
              - key:
                - :method
                kind: regex
                of: HEADER
                text: (?i:POST)
              - kind: prefix
                of: PATH
                text: /admin/
