# Logs the x-tenant header of each request to shop/web. See docs/gateways/extend.md.
apiVersion: extensions.istio.io/v1alpha1
kind: WasmPlugin
metadata: {namespace: shop, name: record-header}
spec:
  targetRefs: [{kind: Service, name: web}]
  url: file:///opt/wasm/record-header.wasm
  phase: STATS
  failStrategy: FAIL_OPEN
