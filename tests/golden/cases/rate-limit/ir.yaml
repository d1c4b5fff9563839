shop/web:
  rate_limits:
    limits:
    - burst: 667
      name: all
      per_s: 3.0
      requests: 2000
    - burst: 30
      each:
      - x-user
      name: each-user
      per_s: 1.0
      requests: 10
