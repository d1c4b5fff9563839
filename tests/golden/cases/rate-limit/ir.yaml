shop/web:
  rate_limits:
    limits:
    - burst: 667
      name: all
      requests_per_window: 2000
      window_s: 3.0
    - bucket_key_headers:
      - x-user
      burst: 30
      name: each-user
      requests_per_window: 10
      window_s: 1.0
