shop/web:
  ports:
    '[0]':
      security:
        requests:
          jwt_issuers:
          - audiences:
            - web
            forward_token: true
            issuer: https://issuer.example
            jwks_url: https://issuer.example/keys
            provider_name: shop/web/0
            space_delimited_claims:
            - permission
            - scope
