# Istio's counter of opened TCP connections, at the destination only.
apiVersion: gtm.internal/v1alpha1
kind: GlobalService
metadata: {namespace: shop, name: db}
spec:
  ports: [{name: sql, port: 5432, protocol: TCP}]
---
apiVersion: telemetry.istio.io/v1
kind: Telemetry
metadata: {namespace: istio-system, name: fleet}
spec:
  metrics:
    - providers: [{name: istio}]
      overrides:
        - {disabled: true}
        - {match: {metric: TCP_OPENED_CONNECTIONS, mode: SERVER}, disabled: false}
