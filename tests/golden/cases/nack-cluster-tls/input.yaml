# Envoy rejects the cluster that turns TLS on. The service fails closed, instead of staying in plaintext.
apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {namespace: shop, name: web}
spec:
  host: web
  trafficPolicy: {tls: {mode: SIMPLE, sni: web.internal, caCertificates: /missing/ca.pem}}
---
kind: LocalGateway
nack: {type: Cluster, containing: /missing/ca.pem, message: "Invalid path: /missing/ca.pem"}
