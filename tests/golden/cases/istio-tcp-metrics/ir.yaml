shop/db:
  hosts:
    domains:
    - db.shop.global
    - db.shop.svc.clusterset.local
  key: shop/db
  ports:
  - gateway_port: 5432
    number: 5432
    protocol: tcp
  telemetry:
    client:
      connection_metrics:
      - metrics:
        - name: TCP_OPENED_CONNECTIONS
        reporter: destination
    server:
      connection_metrics:
      - metrics:
        - name: TCP_OPENED_CONNECTIONS
        reporter: destination
shop/web:
  telemetry:
    client:
      connection_metrics:
      - metrics:
        - name: TCP_OPENED_CONNECTIONS
        reporter: destination
    server:
      connection_metrics:
      - metrics:
        - name: TCP_OPENED_CONNECTIONS
        reporter: destination
