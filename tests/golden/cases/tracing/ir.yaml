shop/web:
  telemetry:
    client:
      sampling:
        percent: 5.0
    server:
      sampling:
        percent: 5.0
