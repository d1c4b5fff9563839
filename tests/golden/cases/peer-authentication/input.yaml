# Permissive mutual TLS.
apiVersion: security.istio.io/v1
kind: PeerAuthentication
metadata: {namespace: shop, name: web, annotations: {gtm.internal/plaintext-ingress: "true"}}
spec:
  selector: {matchLabels: {app: web}}
  mtls: {mode: PERMISSIVE}
