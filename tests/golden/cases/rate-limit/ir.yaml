shop/web:
  rate_limits:
    limits:
    - burst: 667
      name: all
      requests: 2000
      window_s: 3.0
    - bucket_keys:
      - x-user
      burst: 30
      name: each-user
      requests: 10
      window_s: 1.0
