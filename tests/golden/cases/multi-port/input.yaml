# One service with HTTP, gRPC and TCP ports. The gRPC port is private.
apiVersion: gtm.internal/v1alpha1
kind: GlobalService
metadata: {namespace: shop, name: web, annotations: {gtm.internal/public-ports: "5432"}}
spec:
  hosts: [web.example.com]
  ports:
  - {name: http, port: 80}
  - {name: rpc, port: 9090, protocol: GRPC}
  - {name: sql, port: 5432, protocol: TCP}
