# The manager adds placeholders. Only the route to shop/cart enables its plugin, and the mirror is removed.
apiVersion: gtm.internal/v1alpha1
kind: GlobalService
metadata: {namespace: shop, name: cart, labels: {app: cart}}
spec:
  ports: [{name: http, port: 80}]
---
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {namespace: shop, name: web}
spec:
  hosts: [web]
  gateways: [mesh, front]
  http:
  - match: [{uri: {prefix: /cart}}]
    route: [{destination: {host: cart}}]
  - route: [{destination: {host: web}}]
    mirror: {host: cart}
---
apiVersion: extensions.istio.io/v1alpha1
kind: WasmPlugin
metadata: {namespace: shop, name: login}
spec:
  selector: {matchLabels: {app: cart}}
  url: registry.example/plugins/login:v1
  phase: AUTHN
---
apiVersion: extensions.istio.io/v1alpha1
kind: WasmPlugin
metadata: {namespace: istio-system, name: count}
spec:
  selector: {matchLabels: {istio: ingressgateway}}
  url: file:///opt/wasm/count.wasm
  phase: STATS
  failStrategy: FAIL_OPEN
