shop/web:
  ports:
    '[0]':
      security:
        requests:
          tokens:
          - audiences:
            - web
            issuer: https://issuer.example
            keys_url: https://issuer.example/keys
            lists:
            - permission
            - scope
            name: shop/web/0
